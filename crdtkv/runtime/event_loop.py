"""`new_event_loop`: that of uvloop if it is installed, else that of asyncio."""

try:
    from uvloop import new_event_loop
except ImportError:
    from asyncio import new_event_loop  # type: ignore[assignment]

__all__ = ["new_event_loop"]
