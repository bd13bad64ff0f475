"""Commands that inspect and measure a running cluster."""
