"""What depends on the installation: the event loop and optional packages."""
