"""What depends on the installation: threads, the event loop and optional packages."""
