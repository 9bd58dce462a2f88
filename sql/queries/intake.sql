-- name: refuse_message
-- action: record the refused message
-- Record an invalid Kafka message.
select ledger.refuse_message($1, $2, $3, $4, $5, $6, $7, $8);

-- name: message_refusal
-- The reason why the message at this offset was refused. A null digest matches any message.
select reason from ledger.intake_refusal
where topic = $1 and partition = $2 and "offset" = $3 and digest = coalesce($4, digest) limit 1;

-- name: refused_messages
-- Up to $5 refused messages before the key ($1, $2, $3, $4), newest first.
select topic, partition, "offset", encode(digest, 'hex') as digest, reason, recorded_at from ledger.intake_refusal
where $1::timestamptz is null or (recorded_at, topic, partition, "offset") < ($1, $2, $3::bigint, $4)
order by recorded_at desc, topic desc, partition desc, "offset" desc limit $5;
