"""Load generation: workloads, the closed loop that runs them, and history recording."""
