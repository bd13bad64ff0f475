"""What the measurements of `ceilings` share."""

VALUE_BYTES = 1000
#: A measurement fails if its backlog has not appeared, or is not gone, after this time.
PATIENCE_S = 600
#: What was measured, the figure, and its unit.
Figures = list[tuple[str, float, str]]
