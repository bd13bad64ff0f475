"""Commands that read and write keys."""
