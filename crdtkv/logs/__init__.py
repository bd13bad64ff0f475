"""Makes untrusted text and secrets safe to log."""
