"""A generator that Infrahub runs for each router."""

from typing import Any

from infrahub_sdk.generator import InfrahubGenerator


class MonitoringGenerator(InfrahubGenerator):
    """Makes one tag for its device."""

    async def generate(self, data: dict[str, Any]) -> None:
        """Create the tag, unless it exists."""
        name = data["DcimDevice"]["edges"][0]["node"]["name"]["value"]
        tag = await self.client.create("BuiltinTag", name=f"monitor-{name}")
        await tag.save(allow_upsert=True)
