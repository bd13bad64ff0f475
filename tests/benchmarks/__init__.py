"""Every benchmark at a tiny size. Only `make night` runs these tests."""
