import { Stack } from '@mantine/core';
import { entryOf, type EnumTable } from '~/api/enums';
import type { Backup, RestorePlan } from '~/api/schema';
import { nameOf } from '~/features/backups';
import { useClock } from '~/shared/lib/clock';
import { withActions } from '~/shared/lib/messages';
import { useNow, serverNow } from '~/shared/lib/now';
import { bytes } from '~/shared/lib/bytes';
import { duration, exact, inWords, parse } from '~/shared/lib/time';
import { ActError } from '~/shared/ui/ErrorCard';
import { Sentence } from '~/shared/ui/Sentence';
import { RowsSkeleton } from '~/shared/ui/Skeletons';
import { Time } from '~/shared/ui/Time';
import { isAboutNewerData } from '../model';
import { Message } from '~/shared/ui/Message';
import classes from './Restores.module.css';

interface Props {
  plan?: RestorePlan;
  /** The backup that the plan begins with. */
  backup?: Backup;
  error: unknown;
  waiting: boolean;
}

const KEPT = 'The current credentials are kept.';
const CREDENTIALS: EnumTable<RestorePlan['action'], string> = {
  new_cluster: 'The new cluster gets its own credentials.',
  in_place: KEPT,
  other_cluster: KEPT,
};

/** The third part of the restore dialog: the server's plan, or why there is none yet. */
export function RestorePlanPart({ plan, backup, error, waiting }: Props) {
  return (
    <section aria-label="Plan" aria-live="polite" className={classes.plan}>
      <h3 className={classes.legend}>
        <span className={classes.number}>3</span>Plan
      </h3>
      {plan ? (
        <PlanOf plan={plan} backup={backup} />
      ) : error ? (
        <ActError error={error} />
      ) : waiting ? (
        <RowsSkeleton rows={3} height={20} />
      ) : (
        <Sentence tone="idle">Complete your choices to see the restore plan.</Sentence>
      )}
    </section>
  );
}

/** Says which data the target gets, followed by the warnings, what is lost, notes and steps. Warnings about newer data come first. */
function PlanOf({ plan, backup }: { plan: RestorePlan; backup?: Backup }) {
  useNow(60_000);
  const clock = useClock();
  const point = parse(plan.recovery_point);
  const until = parse(plan.until);
  // The age of the restored data, in whole minutes.
  const dataAge =
    point === undefined
      ? undefined
      : duration(Math.max(0, Math.floor((serverNow() - point) / 60_000) * 60));
  const ageText = dataAge && dataAge !== '0 s' ? `, ${dataAge} old` : '';
  const warnings = withActions(plan.warnings, plan.warning_messages);
  const otherWarnings = warnings.filter((warning) => !isAboutNewerData(warning));
  const space =
    plan.space_needed_bytes > 0
      ? `${bytes(plan.space_needed_bytes)} of disk space`
      : 'no additional disk space';
  return (
    <Stack gap="sm">
      <p style={{ margin: 0 }}>
        {until === undefined ? (
          <>
            {plan.target} gets the data as of <Time at={plan.recovery_point} />
            {ageText}, read from {plan.storage}.
          </>
        ) : (
          <>
            {plan.target} gets the data as it was at {inWords(until, serverNow(), clock)} (
            {exact(until)}){ageText}:{' '}
            {backup ? `the backup ${nameOf(backup, serverNow(), clock)}` : 'an earlier backup'} from{' '}
            {plan.storage}, and the archived writes after it.
          </>
        )}{' '}
        The restore needs {space}. {entryOf(CREDENTIALS, plan.action)}
        {plan.expected_outage_seconds
          ? ` The expected outage is about ${duration(plan.expected_outage_seconds)}.`
          : null}
      </p>
      {warnings.filter(isAboutNewerData).map((line) => (
        <Sentence key={line.text} tone="warn" banner>
          <Message {...line} cluster={backup?.cluster} />
        </Sentence>
      ))}
      {plan.loses.length > 0 ? (
        <Sentence tone="bad" banner>
          <strong>What is lost</strong>
          <ul className={classes.lost}>
            {plan.loses.map((text) => (
              <li key={text}>
                <Message text={text} />
              </li>
            ))}
          </ul>
        </Sentence>
      ) : plan.action === 'new_cluster' ? (
        <Sentence tone="good">
          The backup is restored to a new cluster, so no data is overwritten.
        </Sentence>
      ) : null}
      {otherWarnings.map((line) => (
        <Sentence key={line.text} tone="warn">
          <Message {...line} cluster={backup?.cluster} />
        </Sentence>
      ))}
      {withActions(plan.notes, plan.note_messages).map((line) => (
        <Sentence key={line.text} tone="idle">
          <Message {...line} cluster={backup?.cluster} />
        </Sentence>
      ))}
      <details>
        <summary>Steps ({plan.steps.length})</summary>
        <ol className={classes.lost}>
          {plan.steps.map((step, n) => (
            // A plan may wait for the same thing twice.
            // oxlint-disable-next-line react/no-array-index-key
            <li key={n}>{step}</li>
          ))}
        </ol>
      </details>
    </Stack>
  );
}
