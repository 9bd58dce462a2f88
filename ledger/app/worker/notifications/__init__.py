"""Notifications about the plans, runs, conflicts and syncs that need attention.

Suppose that NetBox goes down at 09:00, and the chat that receives the notifications is down too:

    09:00  A pass fails. The sync's record in the chat's outbox has no outage, so "Sync failing" joins the unsent
           messages, and the record notes the outage's start and error code. One write saves both.
    09:05  The next pass fails with another text, but the start and the code are the same. Nothing is added.
    09:07  The worker is restarted. The outbox is in the database, so nothing is lost or added.
    09:10  A pass succeeds. The record shows that a failure was reported, so "Sync recovered" is added.
    09:12  The chat is back. It gets both messages in order, and each leaves the outbox once it is accepted.

All subjects work like this: the ledger says what is the case, the outbox has the *keys* of what was reported, and the
difference is news. A key consists of ids, codes and times, so a message can be reworded without being sent again.

``outbox`` is the stored record, ``collector`` finds the news, ``messages`` words it, and ``notifier`` sends it.
``upgrade`` reads the outboxes of earlier versions.
"""
