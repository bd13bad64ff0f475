"""Former import path of `crdtkv.runtime.event_loop`."""

from crdtkv.runtime.event_loop import new_event_loop

__all__ = ["new_event_loop"]
