"""The access list of a cluster, `access.yaml` beside the certificates: what users that are no operators may do.

    roles:
      shop:
        - { bucket: carts, allow: [read, write] }
        - { bucket: default, prefix: "user:", allow: [read] }
    users:
      web: [shop]
    denied: [laptop]
    limits: { connections: 100, requests_per_s: 20000 }

A user without a role may do nothing.
"""

from typing import Annotated, Literal

from pydantic import Field, model_validator

from crdtkv.config.section import Section

Name = Annotated[str, Field(pattern=r"^[A-Za-z0-9_-]{1,64}$")]
Action = Literal["read", "write", "admin"]


class Grant(Section):
    """A permission that a role has on a range of keys."""

    bucket: Annotated[str, Field(pattern=r"^([A-Za-z0-9_-]{1,64}|\*)$")]
    """Bucket name, or `*` for all buckets."""
    prefix: str = ""
    """Restricts the grant to keys that start with this prefix."""
    allow: list[Action] = Field(min_length=1)
    """Any of `read`, `write` and `admin`. `admin` allows `crdtkv inspect`, which shows each node's stored entry."""


class UserLimits(Section):
    """Limits per user and node."""

    connections: int = Field(default=1000, ge=1)
    """Maximum number of connections."""
    requests_per_s: float | None = Field(default=None, ge=1)
    """Maximum request rate. Unlimited if unset."""


class AccessConfig(Section):
    """The whole file."""

    roles: dict[Name, list[Grant]] = Field(default_factory=dict)
    """The grants of each role."""
    users: dict[Name, list[Name]] = Field(default_factory=dict)
    """The roles of each user. A user without a role has no permissions."""
    denied: list[Name] = Field(default_factory=list)
    """Users, including operators, whose certificates are rejected."""
    limits: UserLimits = UserLimits()

    @model_validator(mode="after")
    def _check_roles(self) -> "AccessConfig":
        for user, roles in self.users.items():
            for index, role in enumerate(roles):
                if role not in self.roles:
                    known = ", ".join(self.roles) or "none defined"
                    raise ValueError(f"users.{user}[{index}]: must be one of the roles ({known}), got {role!r}")
        return self
