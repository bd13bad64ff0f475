"""`Section`: the base class of every mapping in `datacenters.yaml` and `access.yaml`."""

from typing import Any

from pydantic import BaseModel, ConfigDict, ValidationInfo, field_validator
from pydantic_core import PydanticCustomError


class Section(BaseModel):
    """Immutable settings. The docstrings of a subclass and of its fields make up the configuration reference."""

    model_config = ConfigDict(extra="forbid", frozen=True, allow_inf_nan=False, defer_build=True)

    @field_validator("*", mode="before")
    @classmethod
    def _refuse_booleans(cls, value: Any, info: ValidationInfo) -> Any:
        """Refuse a boolean in a field of another type: pydantic would accept it as a number."""
        if isinstance(value, bool) and cls.model_fields[info.field_name or ""].annotation is not bool:
            raise PydanticCustomError(
                "boolean", "must not be {word}: YAML reads yes, no, on and off as true and false (put text in quotes)",
                {"word": str(value).lower()},
            )  # fmt: skip
        return value
