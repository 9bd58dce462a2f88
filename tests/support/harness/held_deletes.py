"""A request to delete two tags of an installation."""

from tests.support.harness.installation import Installation


async def hold_deletes(site: Installation) -> str:
    """Sync five tags, drop ``d`` and ``e``, and return the run that waits to delete them."""
    site.write("abcde")
    await site.sync()
    site.write("abc")
    return str((await site.sync()).waiting_run)
