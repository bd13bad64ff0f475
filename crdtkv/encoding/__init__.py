"""Strict, bounded codecs for CBOR, MessagePack and JSON."""
