"""Checks against a real NetBox and Nautobot: see ``scripts/live.sh sources``.

The demo inventory is loaded through the source's API, and the schema library into a new branch of Infrahub. After
``init`` and a first sync, the check moves and unracks devices, retags sites, moves and unassigns addresses, and edits
the mapping by hand. It then runs ``init --update``, and syncs again. After each sync, the next plan must be empty.

With ``--data``, the edits are those of ``next_day``. Values in columns that were empty must arrive without
``init --update``, and the first wireless LAN must be reported. After ``init --update``, all other edits must arrive,
except for one link: a VRRP address belongs to two interfaces, but Infrahub can link it only to one.
"""
