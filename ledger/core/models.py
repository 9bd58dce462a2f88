"""Define the base class and common field types for the data that commands print and the HTTP API returns."""

from typing import Annotated

from pydantic import BaseModel, ConfigDict, Field

MAX_PAGE_SIZE = 500

Sha256 = Annotated[str, Field(pattern=r"^[0-9a-f]{64}$", examples=["c0ffee" * 10 + "c0ff"])]
Position = Annotated[int, Field(ge=0, description="A position in one destination's event log.", examples=[42])]


class View(BaseModel):
    """Base class of all read models."""

    model_config = ConfigDict(
        frozen=True, from_attributes=True, defer_build=True, json_schema_serialization_defaults_required=True
    )


class Page[T](View):
    """One page of a list."""

    items: list[T]
    next: str | None = Field(
        description="To get the next page, pass this value as `cursor` with the same filters. Null on the last page."
    )
