import {
  IconCircle,
  IconCircleCheck,
  IconCircleX,
  IconArrowBackUp,
  IconHelpCircle,
  IconLoader2,
  IconBan,
} from '@tabler/icons-react';
import { entryOf, valueName } from '~/api/enums';
import type { Step } from '~/api/schema';
import { Elapsed } from './Duration';
import { Message } from './Message';
import classes from './StepList.module.css';

const looks: Record<string, { icon: typeof IconCircle; word: string; tone: string }> = {
  pending: { icon: IconCircle, word: 'Pending', tone: 'idle' },
  running: { icon: IconLoader2, word: 'Running', tone: 'busy' },
  done: { icon: IconCircleCheck, word: 'Done', tone: 'good' },
  succeeded: { icon: IconCircleCheck, word: 'Done', tone: 'good' },
  failed: { icon: IconCircleX, word: 'Failed', tone: 'bad' },
  undone: { icon: IconArrowBackUp, word: 'Undone', tone: 'idle' },
  undoing: { icon: IconArrowBackUp, word: 'Being undone', tone: 'busy' },
  skipped: { icon: IconBan, word: 'Skipped', tone: 'warn' },
};

/** Lists the steps of an operation, each with its status, duration and error. */
export function StepList({ steps, cluster }: { steps: readonly Step[]; cluster?: string | null }) {
  return (
    <ol className={classes.steps}>
      {steps.map((step) => {
        const look = entryOf(looks, step.status) ?? {
          icon: IconHelpCircle,
          word: valueName(step.status),
          tone: 'unknown',
        };
        const Icon = look.icon;
        return (
          <li key={step.name} className={classes.step} data-tone={look.tone}>
            <Icon size={16} stroke={1.75} aria-hidden className={classes.icon} />
            <span className="ms-visually-hidden">{look.word}: </span>
            <span className={classes.title}>
              {step.title || step.name}
              {look.tone === 'unknown' ? <span aria-hidden> ({look.word})</span> : null}
              {step.error ? (
                <span className={classes.error}>
                  <Message text={step.error} actions={step.error_actions} cluster={cluster} />
                </span>
              ) : null}
            </span>
            {step.started_at && (step.finished_at || look.tone === 'busy') ? (
              <span className={classes.took}>
                <Elapsed from={step.started_at} to={step.finished_at} />
              </span>
            ) : null}
          </li>
        );
      })}
    </ol>
  );
}

/** Lists the steps of an operation that has not started yet, and marks its point of no return. */
export function PlannedSteps({
  steps,
}: {
  steps: readonly { title: string; point_of_no_return?: boolean }[];
}) {
  return (
    <ol className={classes.planned}>
      {steps.map((step) => (
        <li key={step.title}>
          {step.title}
          {step.point_of_no_return ? (
            <span className={classes.point}>
              {' '}
              (the operation cannot be cancelled from this step on)
            </span>
          ) : null}
        </li>
      ))}
    </ol>
  );
}
