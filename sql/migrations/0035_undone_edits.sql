-- Count the manual edits that a run has overwritten without reading its whole plan.

create index plan_coverage_with_edits on ledger.plan_coverage (plan_checksum)
    where strpos(line, '"undone_edits":["') > 0;
