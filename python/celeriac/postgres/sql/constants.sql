-- A name between two at signs stands for its value in all these files. So does that of the schema.

@define version 3
-- A restore adds the primary keys of these tables after their rows.
@define tables '{binding, consumer, exchange, ledger, ledger_note, ledger_row, message, owner, queue, revocation, stamp, sweep, transient_message, wakeup, limit_client, limit_clock, limit_entry, limit_known, limit_lane, limit_message, limit_permit, limit_ready, limit_source, awaited, chord, chord_part, pending_revoke, receipt, replaced_state, result, run, saved_group}'::name[]
-- The max_priority of the queues whose lowest priority runs first, and of no others. As on Redis, they have the steps 0 to 9.
@define lowest_first 254
@define last_step 9

-- `crates/limits/src/exchange.rs` explains those of the limit store.
@define lease 10
@define max_step 2.5
@define retry_gap 600
@define catch_up 0.05
@define memory 600
@define lock_lifetime 2592000
@define rank 17592186044416
@define longest_passing 10
@define passing_window 1
@define reviews 50
@define reviews_a_second 200
@define memo 60
@define one_loss 60
@define brokers 100
@define adoption 2592000
-- `limits/unique.sql` explains these two.
@define covers 3600
@define covers_ahead 5
