"""Which source owns each field. The planner, the writer and the projection share these rules.

A source *claims* the objects that it maps, with their values and links. Of the sources that claim a field, one *owns*
it. A claimed value that differs from the owner's is a *conflict*. Conflicts are not stored: they follow from the claims
and the owners. ``docs/concepts/several-sources.md`` describes the rules for users.

A claim is what its source *last said*. If a row or a cell is missing, the source is *silent*: its values stay in the
claim, but are *unstated*. A value that no source states is *unconfirmed* (ADR 0081). For example, a sheet owns the
serial ``A``, NetBox has ``B``, and then the sheet falls silent:

=======================  ==========================================================================
NetBox repeats ``B``     Nothing changes. It is still a conflict.
NetBox says ``C``        That is new, so it replaces the unconfirmed value. NetBox owns the field.
NetBox has a blank       It takes back ``B``, and ``A`` stays.
The sheet has a blank    It takes back ``A``, which is cleared. NetBox's next pass writes ``B``.
The sheet lets go        ``A`` is released, and has no owner. NetBox's next pass writes ``B``.
=======================  ==========================================================================

The settings' precedence decides a conflict first, and then a person's *choice* (see ``choices``).

Only an attribute, or a relationship of cardinality one, has an owner. The value of a relationship is a node id.

Blank text is no value. The log can still have claims on it, which must fold as they always did. Whoever decides
something therefore reads the ownership ``without_blanks``, and the next plan that claims the object makes that final.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Collection, Container, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Literal

from pydantic import BaseModel, Field

from ledger.core.principal import Principal
from ledger.core.schema import DestinationSchema
from ledger.events.catalog import Precedence
from ledger.ownership.baseline import Baseline
from ledger.ownership.choices import Choice, ChoiceVerdict
from ledger.ownership.field_history import FieldHistory
from ledger.ownership.releases import add_values, select_standing, subtract_values
from ledger.plan.canonical import Identity, canonical_json_text, same_bytes
from ledger.plan.claims import Claim, OwnedValue, Restoration, hash_value, keep_hashes, rename_keys
from ledger.plan.kinds import KindRenames
from ledger.plan.manifest import DriftPolicies
from ledger.plan.values import is_blank, omit_blanks

ConflictStatus = Literal["open", "overruled", "prevails", "chosen"]


@dataclass(frozen=True, slots=True)
class Conflict:
    """A source's value that differs from the owner's. ``choice`` is what a person has decided about it."""

    field: str
    owner: str
    owner_value: Any
    source: str
    value: Any
    choice: ChoiceVerdict | None = dataclasses.field(default=None, compare=False)

    def get_status(self, kind: str, precedence: Precedence) -> ConflictStatus:
        """Return whether the conflict is open, or is decided against or for ``source``."""
        return decide_conflict(precedence, kind, self.field, owner=self.owner, source=self.source, choice=self.choice)


def decide_conflict(
    precedence: Precedence, kind: str, field: str, *, owner: str, source: str, choice: ChoiceVerdict | None = None
) -> ConflictStatus:
    """Return the status of a conflict that ``source`` has with ``owner``. Precedence comes before a choice."""
    if precedence.outranks(owner, source, kind, field):
        return "overruled"
    if precedence.outranks(source, owner, kind, field):
        return "prevails"
    return choice or "open"


@dataclass(frozen=True, slots=True)
class WriteVerdict:
    """Whether a source may write a value and, if that value is a conflict, what became of it."""

    may_write: bool
    conflict: ConflictStatus | Literal["forced"] | None = None


class ObjectOwnership(BaseModel):
    """The claims on one object and the owner of each field.

    Attributes:
        claims: The current claim of each source.
        owners: The owning source of each field that has one. The owner's claim always has a value for that field.
        created_by: The source that created the object, or None if it was not created through this ledger.
        orphan_of: The last source that mapped the object, if none maps it now.
        dropped_rows: For each source that has stopped mapping the object, its last claim. It asserts nothing. A
            row that returns finds its node by it.
        released: The values, links and peers that each source has supplied and has let go of. They have no
            owner. See ``releases``.
        former_identities: The identities that sources have replaced with another one.
        former_ids: The node ids that the object had before it was deleted and a revert created it again.
        baseline_overrides: The baselines that differ from what is claimed. Read them with :meth:`get_baseline`.
        choices: What people have chosen, by field. A choice ends when it no longer covers the owner's value.
    """

    kind: str
    claims: dict[str, Claim] = Field(default_factory=dict)
    owners: dict[str, str] = Field(default_factory=dict)
    created_by: str | None = None
    orphan_of: str | None = None
    dropped_rows: dict[str, Claim] = Field(default_factory=dict)
    released: dict[str, Claim] = Field(default_factory=dict)
    former_identities: list[Identity] = Field(default_factory=list)
    former_ids: list[str] = Field(default_factory=list)
    baseline_overrides: Baseline = Field(default_factory=Baseline)
    choices: dict[str, Choice] = Field(default_factory=dict)

    @property
    def claimants(self) -> list[str]:
        """The sources that map the object. One that only enriches it, or lists it as a peer, does not."""
        return sorted(source for source, claim in self.claims.items() if claim.identity is not None)

    @property
    def keepers(self) -> list[str]:
        """The sources whose claims keep others from deleting the object: all but those that only enrich it."""
        return sorted(source for source, claim in self.claims.items() if not claim.update_only)

    @property
    def was_synced(self) -> bool:
        """Whether any source has or had a row for the object. Listing it as a peer does not count."""
        return bool(self.created_by or self.orphan_of) or any(claim.has_row for claim in self.claims.values())

    @property
    def is_empty(self) -> bool:
        """Whether there is nothing to remember about the object."""
        return not (self.claims or self.released or self.created_by or self.orphan_of or self.former_ids)

    @property
    def has_blanks(self) -> bool:
        """Whether a source has claimed blank text."""
        return any(is_blank(value) for claim in self.claims.values() for value in claim.values.values())

    def without_blanks(self, precedence: Precedence) -> ObjectOwnership:
        """Return the ownership as it is after :meth:`release_blanks`. It is a copy only if that changes something."""
        if not self.has_blanks:
            return self
        released = self.model_copy(update={"owners": dict(self.owners)})
        released.release_blanks(precedence)
        return released

    # Decisions

    def decide_write(
        self, source: str, field: str, value: Any, precedence: Precedence, *, force: bool = False
    ) -> WriteVerdict:
        """Decide whether ``source`` may set a field to ``value``. The planner and the writer both ask this.

        ``force`` wins an open conflict, but does not go against the precedence or a choice. A chosen value is
        written only by force too, so that reviews and approval rules see the takeover. For a blank, also ask
        :meth:`find_protector`.
        """
        if is_blank(value):
            # A blank is never a conflict, but it does not clear a value that another source states.
            return WriteVerdict(may_write=not self.list_other_holders(source, field))
        if self.is_kept_out(source, field, value, precedence):
            return WriteVerdict(may_write=False, conflict="overruled")
        conflict = self._find_conflict(source, field, value)
        if conflict is None or self._replaces_unconfirmed(source, field, value):
            return WriteVerdict(may_write=True)
        status = conflict.get_status(self.kind, precedence)
        if status == "open" and force:
            return WriteVerdict(may_write=True, conflict="forced")
        if status == "chosen":
            return WriteVerdict(may_write=force, conflict=status)
        return WriteVerdict(may_write=status == "prevails", conflict=status)

    def find_protector(self, source: str, field: str) -> str | None:
        """Return a source whose unstated value or single link the blank of ``source`` must not clear, if there is one.

        A blank takes back only what its own source has said, and then no silent source has a veto. Only the
        destination can tell whether a person has changed the field since.
        """
        said = self.get_last_said(source).get(field)
        for supplier, unstated in self.collect_unstated().items():
            if field in unstated.fields and not same_bytes(unstated.get(field), said):
                return supplier
        return None

    def list_replaced(self, source: str, claim: Claim | None) -> list[str]:
        """Return the fields that a new claim takes from their silent owners."""
        if claim is None:
            return []
        contested = self.find_contested(source, claim)
        return sorted(field for field in contested if self._replaces_unconfirmed(source, field, claim.get(field)))

    def list_vacated(self, source: str, claim: Claim | None) -> list[str]:
        """Return the fields that a source gives up with a new claim, and for which a rival has another value."""
        disputed = {conflict.field for conflict in self.iter_conflicts() if conflict.owner == source}
        return sorted(disputed.difference(claim.fields if claim else ()))

    def _replaces_unconfirmed(self, source: str, field: str, value: Any) -> bool:
        if self.list_other_holders(source, field) or self._ask_choice(source, field, value):
            return False
        said = self.get_last_said(source).get(field)
        if said is not None:
            return not same_bytes(value, said)
        last_row = self.claims.get(source, Claim())
        if not last_row.has_row:
            last_row = self.dropped_rows.get(source, last_row)
        return hash_value(value) != last_row.unmapped.get(field)

    def get_value(self, field: str) -> Any:
        """Return the owner's value of an owned field."""
        return self.claims[self.owners[field]].get(field)

    def get_owned_value(self, field: str) -> OwnedValue:
        """Return the owner of an owned field together with its value, as a plan records them."""
        return OwnedValue(owner=self.owners[field], value=self.get_value(field))

    def get_defender(self, field: str) -> OwnedValue:
        """Return the source and the value to which another has lost: the owner's or, without one, the chosen ones."""
        if field in self.owners:
            return self.get_owned_value(field)
        return OwnedValue(owner=self.choices[field].source, value=self.choices[field].value)

    def list_holders(self, field: str) -> list[str]:
        """Return the sources that state the owner's value of a field now."""
        if field not in self.owners:
            return []
        holders = []
        for source, claim in sorted(self.claims.items()):
            if field not in claim.unstated and same_bytes(claim.get(field), self.get_value(field)):
                holders.append(source)
        return holders

    def list_other_holders(self, source: str, field: str) -> list[str]:
        """Return the sources other than ``source`` that state the owner's value of a field now."""
        return [holder for holder in self.list_holders(field) if holder != source]

    def iter_conflicts(self) -> Iterator[Conflict]:
        """Yield the conflicts by field and source, including those that precedence or a choice decides."""
        if len(self.claims) < 2:
            return
        for field in sorted(self.owners):
            for source, claim in sorted(self.claims.items()):
                conflict = self._find_conflict(source, field, claim.get(field))
                if conflict is not None and field not in claim.unstated:
                    yield conflict

    def find_contested(self, source: str, claim: Claim | None) -> dict[str, OwnedValue]:
        """Return the stated fields of a new claim that another source owns with a different value."""
        if claim is None:
            return {}
        claimed = [field for field in self.owners if not is_blank(claim.get(field)) and field not in claim.unstated]
        contested = [field for field in claimed if self._find_conflict(source, field, claim.get(field))]
        return {field: self.get_owned_value(field) for field in contested}

    def choose_identity(self) -> Identity | None:
        """Return the best name for the object: the identity of the source that owns most of its fields.

        An identity in which a field differs from its owner's value is never chosen.
        """
        lost = {(conflict.source, conflict.field) for conflict in self.iter_conflicts()}
        ranked = []
        for source, claim in self.claims.items():
            if claim.identity and not any((source, field) in lost for field in claim.identity):
                owned_parts = sum(self.owners.get(field) == source for field in claim.identity)
                ranked.append((owned_parts, source, claim.identity))
        if not ranked:
            return None
        _, _, identity = max(ranked)
        return identity

    def list_linking_sources(self, field: str, peer: str) -> list[str]:
        """Return the sources whose link to ``peer`` is in force on this end of a relationship, even if unstated."""
        if field in self.owners and self.get_value(field) != peer:
            return []
        sources = []
        for source, claim in sorted(self.claims.items()):
            is_from_dropped_row = field in claim.unstated and source in self.dropped_rows and not claim.has_row
            if claim.links_to(field, peer) and not is_from_dropped_row:
                sources.append(source)
        return sources

    def list_link_holders(self, field: str, peer: str) -> list[str]:
        """Return those of them that state the link now."""
        sources = self.list_linking_sources(field, peer)
        return [source for source in sources if field not in self.claims[source].unstated]

    def list_link_keepers(self, field: str, peer: str) -> list[str]:
        """Return the linking sources that keep ``peer`` from being deleted. One that only enriches does not."""
        sources = self.list_linking_sources(field, peer)
        return [source for source in sources if not self.claims[source].update_only]

    def get_supplied(self, source: str) -> Claim:
        """Return the values, links and peers that a source claims, stated or not, or has released."""
        return add_values(self.released.get(source, Claim()), self.claims.get(source, Claim()))

    def get_last_said(self, source: str) -> Claim:
        """Return what :meth:`get_supplied` does and, if the source has dropped the object, the rest of its last row."""
        supplied = self.get_supplied(source)
        if source not in self.dropped_rows or self.claims.get(source, Claim()).has_row:
            return supplied
        return add_values(self.dropped_rows[source], supplied)

    def collect_unstated(self) -> dict[str, Claim]:
        """Return, by source, the baselines that it has supplied and is now silent about or has released."""
        by_source = dict(self.released)
        for source, claim in self.claims.items():
            if not claim.unstated:
                continue
            standing = select_standing(claim.select(claim.unstated), self.get_baseline())
            if not standing.is_empty:
                by_source[source] = add_values(by_source.get(source, Claim()), standing)
        return dict(sorted(by_source.items()))

    def collect_unconfirmed(self) -> dict[str, Claim]:
        """Return the values, links and peers that no source states now, each under one source that supplied it.

        An orphan has none, because it is reported as a whole. So is an object whose rows are missing, as while its
        delete waits or is rejected. Neither do the identifiers of a silent row count.
        """
        unstated = {} if self.orphan_of else self.collect_unstated()
        if not unstated or self._are_rows_missing():
            return {}
        covered = Claim(**dict(self.combine_claims()))
        by_source = {}
        for source, supplied in unstated.items():
            identifiers = self.claims.get(source, Claim()).identity or {}
            owned_by_others = [field for field, owner in self.owners.items() if owner != source]
            unconfirmed = subtract_values(supplied, covered).omit([*identifiers, *owned_by_others])
            if not unconfirmed.is_empty:
                by_source[source] = unconfirmed
                covered = add_values(covered, unconfirmed)
        return by_source

    def _are_rows_missing(self) -> bool:
        """Return whether the sources that map the object are silent about all of it, even about its identifiers."""
        for source in self.claimants:
            claim = self.claims[source]
            if claim.stated.all_fields or set(claim.unstated).isdisjoint(claim.identity or ()):
                return False
        return bool(self.claimants)

    def _find_conflict(self, source: str, field: str, value: Any) -> Conflict | None:
        owner = self.owners.get(field)
        if owner is None or owner == source or value is None or same_bytes(value, self.get_value(field)):
            return None
        return Conflict(field, owner, self.get_value(field), source, value, self._ask_choice(source, field, value))

    # Choices

    def collect_disputed_values(self, field: str) -> dict[str, Any]:
        """Return the values of a field's conflicts, for each source that has last said one of them."""
        values = []
        for conflict in self.iter_conflicts():
            if conflict.field == field:
                values += [conflict.owner_value, conflict.value]
        disputed = {}
        for source, claim in sorted(self.claims.items()):
            if any(same_bytes(claim.get(field), value) for value in values):
                disputed[source] = claim.get(field)
        return disputed

    def has_same_dispute(self, earlier: ObjectOwnership | None, field: str) -> bool:
        """Return whether a field has the disputed values that it had in an earlier version of this object."""
        if earlier is None:
            return False
        return same_bytes(self.collect_disputed_values(field), earlier.collect_disputed_values(field))

    def choose(self, field: str, source: str, chooser: Principal) -> None:
        """Prefer a source's disputed value to the others. The field changes its owner only with that source's run."""
        disputed = self.collect_disputed_values(field)
        if source not in disputed:
            return
        chosen = disputed[source]
        overruled = {rival: value for rival, value in disputed.items() if not same_bytes(value, chosen)}
        self._set_choice(field, Choice(source=source, value=chosen, overruled=overruled, chooser=chooser))

    def is_kept_out(self, source: str, field: str, value: Any, precedence: Precedence) -> bool:
        """Return whether an overruled value must stay out of a field that has lost its owner, but not the chosen value.

        An ordinary entry lets go of an object whose row is missing, and one such export must not undo a choice.
        """
        choice = self.choices.get(field)
        if choice is None or field in self.owners or same_bytes(value, choice.value):
            return False
        if choice.decide(source, value) is None or precedence.outranks(source, choice.source, self.kind, field):
            return False
        return any(same_bytes(supplied.get(field), choice.value) for supplied in self.collect_unstated().values())

    def list_kept_out(self, source: str, claim: Claim | None, precedence: Precedence) -> list[str]:
        """Return the fields that a new claim does not get for that reason, although they have no owner."""
        if claim is None:
            return []
        return [field for field in self.choices if self.is_kept_out(source, field, claim.get(field), precedence)]

    def list_chosen(self, source: str, claim: Claim | None, fields: Collection[str]) -> list[str]:
        """Return those of some fields in which a person has chosen this source with the value of a new claim."""
        if claim is None:
            return []
        return sorted(field for field in fields if self._ask_choice(source, field, claim.get(field)) == "chosen")

    def _ask_choice(self, source: str, field: str, value: Any) -> ChoiceVerdict | None:
        return self.choices[field].decide(source, value) if field in self.choices else None

    def _update_choices(self, source: str, owned_before: Container[str]) -> None:
        """Compare the choices with what a source now states. Neither silence nor a missing row ends one."""
        for field, choice in self.choices.items():
            claim = self.claims.get(source, Claim())
            value = claim.stated.get(field)
            remaining: Choice | None = choice
            if value is not None:
                remaining = choice.follow(source, value, was_owner=field in owned_before)
            elif source == choice.source and claim.has_row and field not in claim.unstated:
                remaining = None  # It has taken the chosen value back.
            self._set_choice(field, remaining)

    def _set_choice(self, field: str, choice: Choice | None) -> None:
        # Copies of this object share the dictionary, so it is replaced.
        self.choices = _omit(self.choices, [field])
        if choice is None:
            return
        owner = self.owners.get(field)
        if owner is None or choice.decide(owner, self.get_value(field)):
            self.choices[field] = choice

    # Baselines

    def get_baseline(self) -> Baseline:
        """Return a copy of the last values that the ledger wrote or saw in agreement. Unclaimed nulls are left out."""
        return self.combine_claims().overlay(self.baseline_overrides)

    def set_baseline(self, baseline: Baseline) -> None:
        """Replace the baselines. A field that is left out gets its claimed value.

        This forgets each released value that is no longer a baseline, or whose source claims the field again.
        """
        self.baseline_overrides = baseline.subtract(self.combine_claims())
        still_released = {}
        for source, released in self.released.items():
            unclaimed = subtract_values(released, self.claims.get(source, Claim()))
            standing = select_standing(unclaimed, self.get_baseline())
            if not standing.is_empty:
                still_released[source] = standing
        self.released = still_released

    def drop_outdated_owners(self) -> None:
        """End the ownership of each unconfirmed value that is no longer the baseline, as after a person removed it."""
        for field, owner in list(self.owners.items()):
            if field not in self.claims[owner].unstated or self.list_holders(field):
                continue
            overrides = self.baseline_overrides  # They have the baselines of all unconfirmed fields.
            if not same_bytes(self.get_value(field), overrides.values.get(field, overrides.links.get(field))):
                del self.owners[field]

    def combine_claims(self) -> Baseline:
        """Return the fields as the sources state them: the value of each owner, and the peers of all lists."""
        combined = Baseline()
        for field, owner in self.owners.items():
            claim = self.claims[owner]
            if field in claim.unstated and not self.list_holders(field):
                continue
            if field in claim.links:
                combined.links[field] = claim.links[field]
            else:
                combined.values[field] = claim.values.get(field)
        for claim in self.claims.values():
            for field, peer_ids in claim.stated.peers.items():
                combined.change_peers(field, added=peer_ids)
        return combined

    # Changes

    def set_claim(
        self,
        source: str,
        claim: Claim | None,
        precedence: Precedence,
        forced: Collection[str] = (),
        *,
        protected: Collection[str] = (),
        retracted: Claim | None = None,
        vacated: Collection[str] = (),
    ) -> None:
        """Replace the claim of a source, or release the object if ``claim`` is None.

        The source becomes the owner of each stated field that has none, is ``forced``, or is its own by precedence.
        It takes none of the ``protected`` fields from their owners. What it no longer claims is released, unless it
        is ``retracted``. A ``vacated`` field passes only to a source that states the same value.

        A plan claims a new value only if it has written or found it, so that becomes the baseline of a field which the
        source owns. All other baselines stay, even if their fields are released or pass to another source.
        """
        baseline = self.get_baseline()
        kept_out = self.list_kept_out(source, claim, precedence)
        self._release_all(source, retracted or Claim())  # The new baseline takes out what is still claimed.
        previous = self.claims.pop(source, Claim())
        owned_before = [field for field in self.choices if self.owners.get(field) == source]
        claimed_fields, unstated = [], []
        if claim is not None:
            self.claims[source] = claim
            claimed_fields, unstated = claim.fields, claim.unstated
            self._remember_rename(previous, claim)
        if source in self.claimants:
            self.dropped_rows.pop(source, None)
        elif previous.identity is not None:
            self.dropped_rows[source] = previous

        for field in claimed_fields:
            owner = self.owners.get(field)
            is_available = owner is None or precedence.outranks(source, owner, self.kind, field)
            may_take = field in forced or (is_available and field not in unstated)
            if may_take and field not in protected and field not in kept_out:
                self.owners[field] = source
        for field in previous.fields:
            # A field has no owner if only a null was claimed, which a plan from elsewhere can do.
            if field not in claimed_fields and self.owners.get(field) == source:
                self._hand_over(field, previous, precedence, must_agree=field in vacated)

        if self.claimants:
            self.orphan_of = None
        elif previous.identity is not None:
            self.orphan_of = source if claim is None or not claim.row_keys else self._choose_former_claimant(source)

        self._update_choices(source, owned_before)
        self._advance_baseline(baseline, source, previous.stated, forced)

    def retire(self, source: str, precedence: Precedence) -> None:
        """End the claim of a source by a person's decision, so that the other sources may also clear its values."""
        self.set_claim(source, None, precedence, retracted=self.get_supplied(source))
        for field, choice in self.choices.items():
            self._set_choice(field, choice.without(source))

    def _release_all(self, source: str, retracted: Claim) -> None:
        if source in self.claims or source in self.released:
            self.released = self.released | {source: subtract_values(self.get_supplied(source), retracted)}

    def _choose_former_claimant(self, enriching: str) -> str:
        """Return who may prune the object, now that its last claimant only enriches it and so never deletes."""
        others = sorted(self.dropped_rows.keys() - {enriching})
        if self.created_by in others:
            return self.created_by
        return others[0] if others else enriching

    def _advance_baseline(self, baseline: Baseline, source: str, previous: Claim, forced: Collection[str]) -> None:
        if source in self.claims:
            claim = self.claims[source].stated
            # A value that had lost may only now get its field. That is empty until a write shows otherwise.
            empty = Baseline(values=dict.fromkeys(claim.values), links=dict.fromkeys(claim.links))
            baseline = empty.overlay(baseline)
            changed = [field for field in claim.fields if not same_bytes(claim.get(field), previous.get(field))]
            baseline = baseline.omit([field for field in (*changed, *forced) if self.owners.get(field) == source])
            baseline.add_new_peers(previous, claim)
        self.set_baseline(baseline)

    def claim_write(self, source: str, written: Claim, fields: Collection[str], precedence: Precedence) -> None:
        """Add a write to the claim of its source, for a plan that has no claims of its own.

        ``fields`` are all that the operation wrote. Those that ``written`` lacks are no longer claimed.
        """
        previous = self.claims.get(source, Claim())
        claim = Claim(
            identity=written.identity,
            rows=previous.rows,
            issuer=previous.issuer,
            values=_omit(previous.values, fields) | written.values,
            links=_omit(previous.links, fields) | written.links,
            peers=_omit(previous.peers, fields) | written.peers,
            unstated=[field for field in previous.unstated if field not in fields],
            unmapped=_omit(previous.unmapped, fields),
        )
        # The destination has the new value, so the source owns each field that it overwrote.
        overwritten = [
            field
            for field in self.owners
            if field in fields and not same_bytes(self.get_value(field), claim.get(field))
        ]
        # Precedence alone takes over no field here, because the destination still has the value of its owner.
        self.set_claim(source, claim, precedence, overwritten, protected=self.owners.keys() - set(fields))
        baseline = Baseline(values=written.values, links=dict(written.links), peers=written.peers)
        self.set_baseline(self.get_baseline().omit(fields).overlay(baseline))

    def restore(self, source: str, earlier: Restoration, *, is_new: bool, was_claimant: bool = False) -> None:
        """Return fields of ``source`` to their earlier owners, after :meth:`set_claim` has applied its revert.

        A field that the revert takes back from another source is a forced conflict, which ``set_claim`` handles.
        ``is_new`` says that the revert has created a deleted object again, and ``was_claimant`` that the source mapped
        the object until the revert.
        """
        for field, owner in earlier.owners.items():
            is_still_claimed = self.claims.get(owner, Claim()).get(field) is not None
            if self.owners.get(field) == source and is_still_claimed:
                self.owners[field] = owner
                self._set_choice(field, None)  # Or the next pass would write the chosen value again.
        if earlier.dropped_by is None or is_new:
            if not self.claimants:
                self.orphan_of = earlier.orphan_of
        elif was_claimant and source not in self.claimants:
            self._undo_mapping(source, earlier.orphan_of, earlier.dropped_by)
        if is_new:
            for field in self.claims.get(source, Claim()).fields:  # They are unstated if the delete had to wait.
                self.owners.setdefault(field, source)
            self.created_by, self.former_ids = earlier.created_by, earlier.former_ids

    def restore_released(self, source: str, supplied: Claim, recreated: Container[str], *, is_new: bool) -> None:
        """Take what a revert has brought back for released, unless its source still claims it.

        ``recreated`` has the nodes that the revert has created again, and ``is_new`` says that this is one of them.
        """
        # No claim has the new id of a peer, so the revert's writes have not made its links the baselines.
        baseline = self.get_baseline()
        for field, peer_id in supplied.links.items():
            if peer_id in recreated and (is_new or baseline.links.get(field) is None):
                baseline.links[field] = peer_id
        for field, peer_ids in supplied.peers.items():
            baseline.change_peers(field, added=[peer_id for peer_id in peer_ids if peer_id in recreated])

        claim = self.claims.get(source)
        if is_new and claim is not None:  # It has come back with the old ids of its peers.
            links = {field: supplied.links.get(field, peer_id) for field, peer_id in claim.links.items()}
            self.claims[source] = claim.model_copy(update={"links": links})

        self.released[source] = add_values(supplied, self.released.get(source, Claim()))
        self.set_baseline(baseline)

    def _undo_mapping(self, source: str, orphan_of: str | None, dropped_by: Collection[str]) -> None:
        """Leave the object as if ``source`` had not begun to map it. Another source may have dropped it meanwhile."""
        if source not in dropped_by:
            self.dropped_rows.pop(source, None)
        if self.claimants:
            return
        dropped_since = sorted(self.dropped_rows.keys() - set(dropped_by))
        if self.created_by in dropped_since:
            self.orphan_of = self.created_by
        elif dropped_since:
            self.orphan_of = dropped_since[0]
        else:
            self.orphan_of = orphan_of

    def restore_enrichments(self, deleted: ObjectOwnership) -> None:
        """Give an object that a revert has created again the ``update_only`` claims that went with its delete.

        A revert restores only the claim of its own source. The other values would have no owner, and that source's
        next blank would erase them.
        """
        baseline = self.get_baseline()
        restored = {source: claim for source, claim in deleted.claims.items() if claim.update_only}
        self.claims = restored | self.claims
        for field, owner in deleted.owners.items():
            if owner in restored and self.claims[owner].get(field) is not None:
                self.owners[field] = owner
        for source in sorted(restored):  # The owner of such a field was an ordinary claim that has not come back.
            for field in self.claims[source].fields:
                self.owners.setdefault(field, source)
        self.set_baseline(baseline)

    def release_blanks(self, precedence: Precedence) -> None:
        """Drop every claim on blank text. A field that it owned passes to a source that has a value, if one does."""
        baseline, former = self.get_baseline(), self.claims
        self.claims = {
            source: claim.model_copy(update={"values": omit_blanks(claim.values)}) for source, claim in former.items()
        }
        for field, owner in list(self.owners.items()):
            if self.claims[owner].get(field) is None:
                self._hand_over(field, former[owner], precedence)
        # The heir has yet to write its value, so the field is still expected to be empty.
        baseline.values = {field: None if is_blank(value) else value for field, value in baseline.values.items()}
        self.set_baseline(baseline)

    def unlink(self, removed: Collection[str], precedence: Precedence) -> None:
        """Drop every claim on a link to one of the deleted nodes."""
        baseline = self.get_baseline()
        baseline.unlink(removed)
        self.claims = {source: remove_peers(claim, removed) for source, claim in self.claims.items()}
        for field, owner in list(self.owners.items()):
            if self.claims[owner].get(field) is None:
                self._hand_over(field, self.claims[owner], precedence)
        for source, claim in list(self.claims.items()):
            remaining = keep_hashes(claim.unmapped) if claim.is_empty else claim
            if remaining is None:
                del self.claims[source]
            else:
                self.claims[source] = remaining
        for field, choice in self.choices.items():
            is_peer_removed = isinstance(choice.value, str) and choice.value in removed
            self._set_choice(field, None if is_peer_removed else choice)
        self.set_baseline(baseline)

    def transfer(self, source: str, to: str, *, issuers: Collection[str] = ()) -> None:
        """Pass everything of a source to another one. Where both claim a field, the value of ``to`` is kept.

        ``issuers`` are the systems from which ``to`` already has row ids (see ``Claim.issuer``). If there are any, row
        ids from other systems are forgotten, because ``to`` may use the same ids for other objects.
        """
        baseline = self.get_baseline()
        if source in self.claims:
            old = self.claims.pop(source)
            if issuers and old.issuer not in issuers:
                old = old.model_copy(update={"rows": {}, "issuer": None})
            self.claims[to] = _merge_claims(old, self.claims.get(to, old))
        if source in self.released:
            self.released[to] = add_values(self.released.pop(source), self.released.get(to, Claim()))
        dropped = self.dropped_rows.pop(source, None)
        if dropped is not None and (not issuers or dropped.issuer in issuers):
            self.dropped_rows.setdefault(to, dropped)
        if to in self.claimants:
            self.dropped_rows.pop(to, None)
        self.owners = {field: to if owner == source else owner for field, owner in self.owners.items()}
        for field, choice in self.choices.items():
            self._set_choice(field, choice.transfer(source, to))
        if self.created_by == source:
            self.created_by = to
        if self.orphan_of == source:
            self.orphan_of = to
        self.set_baseline(baseline)

    def rename_fields(self, names: Mapping[str, str]) -> None:
        """Follow a change of the schema. ``names`` has the new name of each renamed field, by its old name."""
        self.claims = {source: claim.rename_fields(names) for source, claim in self.claims.items()}
        self.dropped_rows = {source: claim.rename_fields(names) for source, claim in self.dropped_rows.items()}
        self.released = {source: claim.rename_fields(names) for source, claim in self.released.items()}
        self.owners = rename_keys(self.owners, names)
        self.choices = rename_keys(self.choices, names)
        self.baseline_overrides = self.baseline_overrides.rename_fields(names)
        self.former_identities = [rename_keys(identity, names) for identity in self.former_identities]

    def rename_kinds(self, renames: KindRenames) -> None:
        """Follow a rename of the object's kind, or of the kind of a peer in its identity."""
        self.kind = renames.translate(self.kind)
        self.claims = {source: renames.translate_claim(claim) for source, claim in self.claims.items()}
        self.dropped_rows = {source: renames.translate_claim(claim) for source, claim in self.dropped_rows.items()}
        self.former_identities = [renames.translate_identity(identity) for identity in self.former_identities]

    def _remember_rename(self, previous: Claim, claim: Claim) -> None:
        if not previous.identity or not claim.identity:
            return
        if previous.identity != claim.identity and previous.identity not in self.former_identities:
            self.former_identities.append(previous.identity)

    def _hand_over(self, field: str, former: Claim, precedence: Precedence, *, must_agree: bool = False) -> None:
        """Pass a field to another source that states it: by precedence, then to one that agrees with ``former``.

        ``former`` is the claim of the owner that lets go.
        """
        value = former.get(field)

        def rank(source: str) -> tuple[Any, ...]:
            disagrees = not same_bytes(self.claims[source].get(field), value)
            return precedence.rank(source, self.kind, field), disagrees, source

        candidates = [source for source, claim in self.claims.items() if claim.stated.get(field) is not None]
        if must_agree:
            candidates = [source for source in candidates if same_bytes(self.claims[source].get(field), value)]
        if not candidates:
            del self.owners[field]
            return
        self.owners[field] = min(candidates, key=rank)


def find_link_protector(source: str, ends: Sequence[tuple[ObjectOwnership | None, str, str]]) -> str | None:
    """Return a source whose unstated link ``source`` must not remove, as :meth:`ObjectOwnership.find_protector` does.

    Each end is the ownership of a node, its relationship and the peer. The first is the one that ``source`` writes.
    """
    suppliers = []
    for index, (owned, field, peer) in enumerate(ends):
        if owned is None:
            continue
        # A dropped row counts only if it returns. The row at the other end would take it back in every pass.
        said = owned.get_last_said(source) if index == 0 else owned.get_supplied(source)
        if said.links_to(field, peer):
            return None
        for supplier, unstated in owned.collect_unstated().items():
            if unstated.links_to(field, peer):
                suppliers.append(supplier)
    return min(suppliers, default=None)


def remove_peers(claim: Claim, removed: Collection[str]) -> Claim:
    """Return a claim without its links to some deleted nodes."""
    links = {field: peer for field, peer in claim.links.items() if peer not in removed}
    peers = {}
    for field, node_ids in claim.peers.items():
        remaining = [node_id for node_id in node_ids if node_id not in removed]
        if remaining:
            peers[field] = remaining
    return claim.model_copy(update={"links": links, "peers": peers}).with_unstated(claim.unstated)


def _omit(values: Mapping[str, Any], fields: Collection[str]) -> dict[str, Any]:
    return {field: value for field, value in values.items() if field not in fields}


def _merge_claims(old: Claim, new: Claim) -> Claim:
    mapped = old if new.identity is None else new
    both = add_values(old.stated, new.stated)
    stated = Claim(
        identity=mapped.identity,
        rows=mapped.rows,
        issuer=mapped.issuer,
        update_only=old.update_only and new.update_only,
        row_keys=sorted({*old.row_keys, *new.row_keys}) if mapped.identity is None else [],
        values=both.values,
        links=both.links,
        peers=both.peers,
        unmapped=old.unmapped | new.unmapped,
    )
    return stated.add_unstated(add_values(old, new))


@dataclass(frozen=True, slots=True, eq=False)
class RenamedObjects(Mapping[str, ObjectOwnership]):
    """Ownership by node id, which is renamed on each access, because all objects together would take much memory.

    Attributes:
        fields: For each kind in ``recorded``, the new names of its fields by their old names.
    """

    recorded: Mapping[str, ObjectOwnership]
    kinds: KindRenames
    fields: Mapping[str, Mapping[str, str]] = dataclasses.field(default_factory=dict)

    def __getitem__(self, node_id: str) -> ObjectOwnership:
        # A shallow copy is enough, because renaming replaces the attributes instead of changing them.
        owned = self.recorded[node_id].model_copy()
        if owned.kind in self.fields:
            owned.rename_fields(self.fields[owned.kind])
        if self.kinds.names:
            owned.rename_kinds(self.kinds)
        return owned

    def __contains__(self, node_id: object) -> bool:
        return node_id in self.recorded

    def __iter__(self) -> Iterator[str]:
        return iter(self.recorded)

    def __len__(self) -> int:
        return len(self.recorded)


class EncodedObjects(Mapping[str, ObjectOwnership]):
    """Ownership by node id, which is decoded on each access.

    Attributes:
        documents: The JSON text of each node. Its claims are canonical, and lack the attributes that are empty.
    """

    documents: dict[str, str]


@dataclass(frozen=True, slots=True)
class Ownership:
    """The ownership of a destination's objects, by node id, at a position of its log.

    Attributes:
        inherited: On a branch, the nodes whose ownership is that of the default branch. It may not have them all.
        drift_policies: The ``on_drift`` settings of each source. They are read only with all objects.
    """

    objects: Mapping[str, ObjectOwnership] = dataclasses.field(default_factory=dict)
    precedence: Precedence = dataclasses.field(default_factory=Precedence)
    position: int = 0
    field_history: FieldHistory = dataclasses.field(default_factory=FieldHistory)
    inherited: Collection[str] = ()
    drift_policies: Mapping[str, DriftPolicies] = dataclasses.field(default_factory=dict)

    def get_without_blanks(self, node_id: str) -> ObjectOwnership | None:
        """Return the ownership of a node as if no source had claimed blank text, or None if it has none."""
        owned = self.objects.get(node_id)
        return None if owned is None else owned.without_blanks(self.precedence)

    def may_have_key(self, node_id: str, key: str) -> bool:
        """Return whether a node's ownership may have a source, or an attribute of a claim. Only False is certain.

        This decodes nothing, so a scan can pass over most nodes quickly.
        """
        if not isinstance(self.objects, EncodedObjects):
            return True
        return canonical_json_text(key) in self.objects.documents[node_id]

    def follow_renames(self, schema: DestinationSchema) -> Ownership:
        """Return this ownership with the names of a schema that may be newer than the log's last record."""
        kinds = self.field_history.find_kind_renames(schema)
        fields = {}
        for change in self.field_history.find_changes(schema):
            if change.renamed:
                fields.update(dict.fromkeys(self.field_history.list_kind_names(change.kind_id), change.renamed))
        # A source's policies have the names of its last run, even after the log has recorded a rename.
        policies = {}
        for source, by_path in self.drift_policies.items():
            policies[source] = {
                self.field_history.find_present_path(path, schema, kinds): policy for path, policy in by_path.items()
            }
        return dataclasses.replace(
            self,
            objects=RenamedObjects(self.objects, kinds, fields) if fields or kinds.names else self.objects,
            drift_policies=policies,
            field_history=FieldHistory(),  # A second call must not rename anything again.
        )
