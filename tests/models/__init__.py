"""The Spin models of `specs/`. Run by `.ci/run models`."""
