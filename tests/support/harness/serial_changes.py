"""Syncs that change the serial numbers of tags, under an approval rule for that field."""

TWO_SERIALS = '{ deletes = true, fields = { "LabTag.serial" = { more_than = 2 } } }'
SERIAL = {"serial": "1"}
OLD_SERIAL = {"serial": "0"}


def give(names, fields=SERIAL):
    return dict.fromkeys(names, fields)


async def start(team, names="abcdefgh", rules=TWO_SERIALS):
    await team.start(names, rules, **give(names, OLD_SERIAL))


async def sync(team, changed, names="abcdefgh", **others):
    """Sync a source in which some tags have the new serial number."""
    fields = give(names, OLD_SERIAL) | give(changed)
    for name, more in others.items():
        fields[name] = fields[name] | more
    return await team.sync(names, **fields)


def list_changed(team):
    tags = team.site.cli.sandbox.store.branches["main"].nodes.values()
    return "".join(sorted(tag.values["name"] for tag in tags if tag.values["serial"] == "1"))
