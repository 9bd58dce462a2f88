"""A generator that changes a field which a source has written."""

from typing import Any

from infrahub_sdk.generator import InfrahubGenerator


class DescribingGenerator(InfrahubGenerator):
    """Replaces the description of its device."""

    async def generate(self, data: dict[str, Any]) -> None:
        """Write the description, without making the device one of the generator's own objects."""
        device = await self.client.get("DcimDevice", id=data["DcimDevice"]["edges"][0]["node"]["id"])
        device.description.value = "generated"
        await device.save(update_group_context=False)
