"""A journal on a server or a cluster. `docs/store-protocol.md` describes its requests."""
