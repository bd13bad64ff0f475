"""How fast the background processes work off a backlog."""
