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
export const active = (operation: Operation) =>
  ['queued', 'running', 'unwinding', 'stuck'].includes(operation.status) ||
  (lookOf('operation', operation.status).tone === 'unknown' && !operation.finished_at);

/** Returns the number of the current step and the number of all steps, or `undefined` if the operation has ended or has no steps. */
function position(operation: Operation): [step: number, total: number] | undefined {
  const total = operation.steps.length;
  return total === 0 || !active(operation)
    ? undefined
    : [Math.min(operation.steps.filter((step) => step.finished_at).length + 1, total), total];
}

/** Formats the position, such as "step 3 of 7". */
export function progress(operation: Operation): string {
  const stepPosition = position(operation);
  return stepPosition ? `step ${stepPosition.join(' of ')}` : '';
}

/** Returns the title of the running step. */
export function currentStep(operation: Operation): string {
  const current =
    operation.steps.find((step) => step.name === operation.step) ??
    operation.steps.find((step) => step.started_at && !step.finished_at);
  return current?.title ?? operation.step ?? '';
}

/** Announces to screen readers each quarter of an operation's progress, and each change of its status. */
function useAnnounced(operation: Operation, title: string) {
  const lastAnnounced = useRef('');
  useEffect(() => {
    const quarter = active(operation) ? Math.floor(operation.percent / 25) * 25 : 100;
    const state = `${operation.id} ${operation.status} ${quarter}`;
    if (lastAnnounced.current === state) return;
    lastAnnounced.current = state;
    const word = lookOf('operation', operation.status).word;
    say(
      active(operation) ? `${title}: ${quarter} percent` : `${title}: ${word}`,
      operation.status === 'failed' || operation.status === 'stuck' ? 'assertive' : 'polite',
    );
  }, [operation, title]);
}

interface Props {
  operation: Operation;
  title: string;
  /** Replaces the title while the operation runs. */
  doing?: string;
  /** Replaces the title after the operation has succeeded. */
  result?: ReactNode;
  actions?: ReactNode;
}

/** A one-line bar with the progress of an operation, or with its result after it has ended. */
export function OperationBar({ operation, title, doing, result, actions }: Props) {
  useAnnounced(operation, title);
  const tone = lookOf('operation', operation.status).tone;
  const running = active(operation);
  const stepPosition = position(operation);
  const detail =
    running &&
    (operation.sentence ? (
      <WithCommands
        text={operation.sentence}
        actions={operation.actions}
        cluster={operation.cluster}
      />
    ) : (
      currentStep(operation)
    ));
  const failure = running ? undefined : failureOf(operation);
  const outcome = failure ? (
    <span className={classes.error}>
      <Message {...failure} />
    </span>
  ) : (
    operation.status === 'succeeded' && result
  );
  return (
    <section
      className={classes.bar}
      data-tone={tone}
      aria-label={`Operation: ${title}`}
      tabIndex={-1}
    >
      <div className={classes.line}>
        <StatusIcon noun="operation" status={operation.status} />
        <div className={classes.text}>
          {outcome || <strong>{(operation.status === 'running' && doing) || title}</strong>}
          {stepPosition ? ` (${stepPosition.join('/')})` : null}
          {detail ? <span className={classes.step}> · {detail}</span> : null}
          {!running && !outcome ? (
            <span className={classes.step}>
              {' '}
              {lookOf('operation', operation.status).word.toLowerCase()}
            </span>
          ) : null}
        </div>
        <Group gap="sm" className={classes.end}>
          {running && operation.percent > 0 ? (
            <span className={classes.number}>{operation.percent} %</span>
          ) : null}
          <span className={classes.number}>
            <Elapsed from={operation.created_at} to={operation.finished_at} />
          </span>
          {actions}
        </Group>
      </div>
      {running && operation.percent > 0 ? (
        <Progress
          value={operation.percent}
          size={3}
          radius={0}
          aria-label={`${title}, percent done`}
          className={classes.progress}
        />
      ) : null}
    </section>
  );
}
