//! Runs steps of an installation as one statement, without aborting or stalling the application. Pure.
//!
//! A step looks at the catalog when it runs, so it fits a database with other partitions, or with an earlier installation.
//! It first plans its changes. Only their tables are locked, and all are released before a wait of the application reaches
//! `deadlock_timeout`. The next attempt waits for the transactions that were in the way, without queueing for their locks.

use std::collections::BTreeSet;

use super::{dollar_quoted, has_current_key, parts};
use crate::outbox::database::LOCKS_PATIENCE;
use crate::outbox::syntax::{Names, join};

/// PL/pgSQL, with the variables of [`statement`].
#[derive(Default)]
pub(super) struct Step {
    /// Blocks no writer. It adds statements that do to `drops` and `changes`, and their tables to `targets`.
    pub(super) plan: String,
    /// Follows these statements.
    pub(super) finish: String,
    /// An expression for the OID of a table, if the step changes only its triggers and those of its descendants.
    pub(super) table_id: Option<String>,
}

/// It excludes other installations. `was_installed`: a condition that is false for the first one, which resets nothing.
/// `functions`: those whose triggers stay.
pub(super) fn statement(
    names: &Names,
    was_installed: &str,
    functions: &BTreeSet<String>,
    steps: &[Step],
) -> String {
    let body = format!(
        "DECLARE item record; kept oid[]; targets oid[]; drops text[]; changes text[]; command text;
  was_installed boolean := {was_installed};
  functions name[] := ARRAY[{functions}]::name[];
  is_current boolean; needs_reset boolean; awaited regclass; holders text[]; release_at timestamptz;
  give_up_at timestamptz := clock_timestamp() + interval '{patience} s';
  usual_timeout text := current_setting('lock_timeout');
BEGIN
PERFORM set_config('lock_timeout', '{patience}s', true);
PERFORM pg_advisory_xact_lock(hashtext('{base}'));
LOOP
BEGIN
PERFORM set_config('lock_timeout', '5s', true);
targets := ARRAY[]::oid[]; drops := ARRAY[]::text[]; changes := drops;
is_current := {is_current};
{plans}
{locks}
FOREACH command IN ARRAY drops || changes LOOP EXECUTE command; END LOOP;
{finishes}
EXIT;
EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
  holders := ARRAY(SELECT virtualtransaction FROM pg_locks WHERE relation = awaited AND granted
    AND pid IS DISTINCT FROM pg_backend_pid() AND (cardinality(drops) > 0 OR mode NOT IN ('AccessShareLock', 'RowShareLock')));
  LOOP
    IF clock_timestamp() > give_up_at THEN
      RAISE lock_not_available USING MESSAGE = concat('other transactions have kept ', coalesce(awaited::text, 'a table'),
        ' locked for {patience} s', (SELECT ', in the processes ' || string_agg(DISTINCT pid::text, ', ') FROM pg_locks
        WHERE virtualtransaction = ANY (holders)), '. Try again when they have ended');
    END IF;
    PERFORM pg_sleep(0.3);
    EXIT WHEN NOT EXISTS (SELECT FROM pg_locks WHERE virtualtransaction = ANY (holders));
  END LOOP;
END;
END LOOP;
PERFORM set_config('lock_timeout', usual_timeout, true);
END",
        functions = join(functions.iter().map(|it| format!("'{it}'")), ", "),
        patience = LOCKS_PATIENCE.as_secs(),
        base = names.base,
        is_current = has_current_key(names),
        plans = join(steps.iter().map(|it| &it.plan), "\n"),
        locks = lock_targets(names),
        finishes = join(steps.iter().map(|it| &it.finish), ""),
    );
    format!("DO {};", dollar_quoted(&body))
}

/// The first lock blocks no writer, so it can wait until an autovacuum has yielded. The outbox is last, as in a write.
/// Tables that this role cannot lock are locked by their changes.
fn lock_targets(names: &Names) -> String {
    format!(
        "targets := ARRAY(SELECT id FROM {parts} JOIN pg_class ON oid = id
  WHERE relkind <> 'f' AND has_table_privilege(id, 'UPDATE, DELETE, TRUNCATE') ORDER BY relname = '{base}', depth, id);
FOREACH awaited IN ARRAY targets LOOP
  EXECUTE concat_ws(' ', 'LOCK TABLE ONLY', awaited, 'IN SHARE UPDATE EXCLUSIVE MODE');
END LOOP;
release_at := clock_timestamp() + least(current_setting('deadlock_timeout')::interval, '1 s') / 2;
FOREACH awaited IN ARRAY targets LOOP
  {limit}
  EXECUTE concat_ws(' ', 'LOCK TABLE ONLY', awaited, 'IN',
    CASE cardinality(drops) WHEN 0 THEN 'SHARE ROW' ELSE 'ACCESS' END, 'EXCLUSIVE MODE');
END LOOP;
{limit}",
        parts = parts("unnest(targets)"),
        base = names.base,
        limit = "PERFORM set_config('lock_timeout', \
            greatest(date_part('epoch', release_at - clock_timestamp()) * 1000, 1)::int::text, true);",
    )
}
