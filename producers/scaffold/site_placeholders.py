"""Generate a site's placeholder from the site's own row, so that renaming the site also renames the placeholder.

A placeholder is an object that exists only to fill a mandatory relationship. Suppose that the schema requires a group
for each VLAN. The ``links`` module then drafts a mapping entry that reads the ungrouped VLANs, and names a group after
each VLAN's site::

    ipam.vlans    'site-' ~ site.name if site else 'global'

A sync detects renames by the id of an object's source row. The group "site-Liege" comes from many VLAN rows, so it has
no such id. If the site were renamed, the sync would create a new group and ask to delete the old group. This module
therefore replaces the entry with two entries that produce the same names::

    dcim.sites    'site-' ~ name    The group has the row id of its site.
    ipam.vlans    'global'          Only for the VLANs that have no site either.

A site's row does not show whether the site has ungrouped VLANs, so the new entries create a group for every site. To
avoid needless groups, the original entry is kept if no site needs a placeholder yet. ``init --update`` never switches
between the two forms, because switching would create or delete groups.
"""

from collections.abc import Sequence
from dataclasses import replace

from producers.config.model import EntryTable, FilterTable
from producers.scaffold.catalog import Column, Table
from producers.scaffold.draft import Constant, DraftEntry, Expression, Field, list_peer_urls
from producers.scaffold.inventory import Inventory
from producers.scaffold.naming import name_object
from producers.sources.object_types import is_same_type, normalize_endpoint

_NAME_WITHOUT_SITE = "global"  # As in the catalogs' expressions.


def derive_from_sites(
    entries: Sequence[DraftEntry], inventory: Inventory, written: Sequence[EntryTable]
) -> list[DraftEntry]:
    """Return the entries, with two in place of each entry whose placeholders stand for sites.

    Call this after the spellings are chosen. ``written`` has the entries of the file that is being updated, if any.
    """
    result = []
    for entry in entries:
        found = _find_site_link_and_name(entry)
        if found is None:
            result.append(entry)
            continue
        link, name = found
        if _should_read_sites(entry, link, entries, written):
            result += [_build_site_entry(entry, link, name, inventory), _build_global_entry(entry, link)]
        else:
            result.append(entry)
    return result


def _find_site_link_and_name(entry: DraftEntry) -> tuple[Column, Expression] | None:
    """Return the link to the site of a placeholder, and the placeholder's name as the site's own row gives it."""
    has_peers = any(field.reference for field in entry.fields.values())  # A site's row could not give those.
    if not entry.is_derived or has_peers:
        return None
    chosen = entry.fields[entry.identifiers[0]].value
    links = {column.name: column for column in entry.table.columns if not column.custom_type}
    for column in entry.table.columns:
        site = column.placeholder_site
        if site is None or site.link not in links:
            continue
        spellings = (*column.placeholder.current, *column.placeholder.former)
        for spelling, name in zip(spellings, site.names, strict=True):
            if chosen == Expression(spelling):
                return links[site.link], Expression(name)
    return None


def _should_read_sites(
    entry: DraftEntry, link: Column, entries: Sequence[DraftEntry], written: Sequence[EntryTable]
) -> bool:
    site_endpoint = link.peers[0]
    written_entries = {(normalize_endpoint(item.mapping), item.name) for item in written if item.mapping}
    if any(endpoint == entry.table.endpoint for endpoint, _ in written_entries):
        return (site_endpoint, entry.kind.kind) in written_entries

    sites = [other for other in entries if other.table.endpoint == site_endpoint and not other.is_derived]
    if not sites or entry.is_empty(link):
        return False
    # A site and its placeholder have the same row id, so a reference to a generic of both would be ambiguous.
    site_generics = {generic for site in sites for generic in site.kind.inherit_from}
    shared_generics = site_generics.intersection(entry.kind.inherit_from)
    references = {field.reference for other in entries for field in other.fields.values()}
    return shared_generics.isdisjoint(references)


def _build_site_entry(entry: DraftEntry, link: Column, name: Expression, inventory: Inventory) -> DraftEntry:
    endpoint = link.peers[0]
    sites = replace(
        entry,
        table=Table(name=name_object(endpoint), endpoint=endpoint),
        rows=inventory.read(endpoint),
        filters=[],
        fields={field: Field(field, name) for field in entry.fields},
        comments=[*entry.comments, "Each site gets its own placeholder, which is renamed when the site is renamed."],
    )
    if unsuitable := _list_unsuitable_location_types(entry, link, inventory):
        sites.add_filter(FilterTable(field="location_type.name", operation="not in", value=unsuitable))
    return sites


def _list_unsuitable_location_types(entry: DraftEntry, link: Column, inventory: Inventory) -> list[str]:
    """Return the names of Nautobot's location types that neither allow nor have rows of an entry, such as regions."""
    if not any(table.per_location_type for table in inventory.catalog.tables):
        return []
    names = set()
    for location_type in inventory.read_if_possible("dcim.location-types"):
        if not any(is_same_type(allowed, entry.table.endpoint) for allowed in location_type["content_types"]):
            names.add(location_type["name"])

    used_urls = set()
    for locations in Expression.from_column(link).evaluate(entry.rows):
        used_urls.update(list_peer_urls(locations))
    for location in inventory.read(link.peers[0]):
        if location.get("url") in used_urls:
            names.discard(location["location_type"]["name"])
    return sorted(names)


def _build_global_entry(entry: DraftEntry, link: Column) -> DraftEntry:
    remainder = replace(
        entry,
        filters=list(entry.filters),
        fields={field: Field(field, Constant(_NAME_WITHOUT_SITE)) for field in entry.fields},
        comments=["The placeholder for the rows without a site."],
    )
    remainder.add_filter(FilterTable(field=link.name, operation="is_empty"))
    return remainder
