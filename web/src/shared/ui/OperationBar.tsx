import { useEffect, useRef, type ReactNode } from 'react';
import { Group, Progress } from '@mantine/core';
import type { Operation } from '~/api/schema';
import { say } from '~/shared/lib/announce';
import { failureOf } from '~/shared/lib/failure';
import { lookOf } from '~/shared/lib/statuses';
import { Message, WithCommands } from './Message';
import { StatusIcon } from './StatusBadge';
import { Elapsed } from './Duration';
import classes from './OperationBar.module.css';

/** Whether an operation has not ended. With a status that this build does not know, it is active until it has an end time. */
export const active = (o: Operation) =>
  ['queued', 'running', 'unwinding', 'stuck'].includes(o.status) ||
  (lookOf('operation', o.status).tone === 'unknown' && !o.finished_at);

/** Returns the steps without those that were unnecessary from the start. A step that a user skipped has an end time, and stays. */
export const neededSteps = (o: Operation) =>
  o.steps.filter((s) => s.status !== 'skipped' || s.finished_at);

/** Returns the number of the current step and the number of all steps, or `undefined` if the operation has ended or has no steps. */
function position(o: Operation): [step: number, total: number] | undefined {
  const total = neededSteps(o).length;
  return total === 0 || !active(o)
    ? undefined
    : [Math.min(o.steps.filter((s) => s.finished_at).length + 1, total), total];
}

/** "step 3 of 7". */
export function progress(o: Operation): string {
  const at = position(o);
  return at ? `step ${at.join(' of ')}` : '';
}

/** The title of the step that is being done. */
export function currentStep(o: Operation): string {
  const step =
    o.steps.find((s) => s.name === o.step) ?? o.steps.find((s) => s.started_at && !s.finished_at);
  return step?.title ?? o.step ?? '';
}

/** Announces to screen readers each quarter of an operation's progress, and each change of its status. */
function useAnnounced(o: Operation, title: string) {
  const lastAnnounced = useRef('');
  useEffect(() => {
    const quarter = active(o) ? Math.floor(o.percent / 25) * 25 : 100;
    const state = `${o.id} ${o.status} ${quarter}`;
    if (lastAnnounced.current === state) return;
    lastAnnounced.current = state;
    const word = lookOf('operation', o.status).word;
    say(
      active(o) ? `${title}: ${quarter} percent` : `${title}: ${word}`,
      o.status === 'failed' || o.status === 'stuck' ? 'assertive' : 'polite',
    );
  }, [o, title]);
}

interface Props {
  operation: Operation;
  title: string;
  /** What is being done, in place of the title while it runs. */
  doing?: string;
  /** What was done, in place of the title where it succeeded. */
  result?: ReactNode;
  actions?: ReactNode;
}

/** A one-line bar with the progress of an operation, or with its result after it has ended. */
export function OperationBar({ operation, title, doing, result, actions }: Props) {
  const o = operation;
  useAnnounced(o, title);
  const tone = lookOf('operation', o.status).tone;
  const running = active(o);
  const at = position(o);
  const detail =
    running &&
    (o.sentence ? (
      <WithCommands text={o.sentence} actions={o.actions} cluster={o.cluster} />
    ) : (
      currentStep(o)
    ));
  const failure = running ? undefined : failureOf(o);
  const outcome = failure ? (
    <span className={classes.error}>
      <Message {...failure} />
    </span>
  ) : (
    o.status === 'succeeded' && result
  );
  return (
    <section
      className={classes.bar}
      data-tone={tone}
      aria-label={`Operation: ${title}`}
      tabIndex={-1}
    >
      <div className={classes.line}>
        <StatusIcon noun="operation" status={o.status} />
        <div className={classes.text}>
          {outcome || <strong>{(o.status === 'running' && doing) || title}</strong>}
          {at ? ` (${at.join('/')})` : null}
          {detail ? <span className={classes.step}> · {detail}</span> : null}
          {!running && !outcome ? (
            <span className={classes.step}>
              {' '}
              {lookOf('operation', o.status).word.toLowerCase()}
            </span>
          ) : null}
        </div>
        <Group gap="sm" className={classes.end}>
          {running && o.percent > 0 ? <span className={classes.number}>{o.percent} %</span> : null}
          <span className={classes.number}>
            <Elapsed from={o.created_at} to={o.finished_at} />
          </span>
          {actions}
        </Group>
      </div>
      {running && o.percent > 0 ? (
        <Progress
          value={o.percent}
          size={3}
          radius={0}
          aria-label={`${title}, percent done`}
          className={classes.progress}
        />
      ) : null}
    </section>
  );
}
