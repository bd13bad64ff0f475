"""What depends on the installation: threads, the event loop and optional packages."""

from crdtkv.runtime import at_exit as at_exit
