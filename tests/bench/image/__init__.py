"""An empty task of a DAG in a built image, and in one that installs. Needs root, and asks PyPI."""
