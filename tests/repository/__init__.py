"""Tests of the repository itself: code conventions, scripts, packaging and deployment files."""
