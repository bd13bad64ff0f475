"""Big collections: sets, maps and boards that span keys. Nodes see only ordinary keys; begin with `layout`."""
