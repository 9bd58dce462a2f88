"""Send notifications about the plans, runs, conflicts and syncs that need attention.

Each receiver, such as a chat channel, has an *outbox* in the database. The outbox stores the unsent messages, and
remembers which incidents were already reported. Suppose that both NetBox and the chat service go down at 09:00:

    09:00  The sync fails. The outage is new, so the message "Sync failing" is queued. The same database write
           saves the outage's start time and error code.
    09:05  The sync fails again with a different error message. The start time and error code have not changed,
           so no message is queued.
    09:07  The worker restarts. The outbox is in the database, so no message is lost or duplicated.
    09:10  The sync succeeds. The outbox shows that a failure was reported, so "Sync recovered" is queued.
    09:12  The chat service is back, and receives both messages in order. Each message is removed from the outbox
           once the service accepts it.

All notifications work this way. The worker compares the ledger with the outbox, and queues a message for each new
incident. Incidents are identified by IDs, codes and times, so changing the wording of a message does not cause an
incident to be reported again.

* ``outbox`` defines the stored data.
* ``collector`` finds new incidents.
* ``messages`` builds the text of each message.
* ``recipients`` splits a receiver into its mail addresses.
* ``queue`` chooses the next message for a recipient, and gives up one that the service keeps refusing.
* ``notifier`` sends the messages.
* ``upgrade`` converts outboxes that were saved by earlier versions.
"""
