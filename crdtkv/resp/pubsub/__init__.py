"""Publish and subscribe.

channels, census     the subscriptions at one gateway, and at all of them
relay, sequencing    messages between gateways, and their order
"""
