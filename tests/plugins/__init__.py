"""The plugins that ship with prime."""
