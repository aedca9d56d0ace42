import { useEffect, useRef, useState } from 'react';
import { Card, Group, Stack, Text } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import { useLocation } from '@tanstack/react-router';
import type { Rehearsal, Rehearsals as Standing } from '~/api/schema';
import { Elapsed } from '~/shared/ui/Duration';
import { ActError } from '~/shared/ui/ErrorCard';
import { Loaded } from '~/shared/ui/Loaded';
import { ActButton } from '~/shared/ui/RoleGate';
import { Sentence } from '~/shared/ui/Sentence';
import { Time } from '~/shared/ui/Time';
import { rehearsalsQuery, useStartRehearsal } from '../queries';
import { intervalText, tallyText } from '../rehearsals';
import { RehearsalReport } from './RehearsalReport';
import { RehearsalScheduleDialog } from './RehearsalScheduleDialog';
import classes from './Recovery.module.css';

/** Alerts link to the card by this fragment. */
const FRAGMENT = 'rehearsals';

/** The card of the recovery rehearsals, which test a recovery from the kit and the off-site storages. */
export function Rehearsals() {
  const query = useQuery(rehearsalsQuery);
  const card = useRef<HTMLDivElement>(null);
  const isLinked = useLocation({ select: (location) => location.hash === FRAGMENT });
  const isLoaded = query.data !== undefined;
  useEffect(() => {
    if (isLinked && isLoaded) card.current?.scrollIntoView();
  }, [isLinked, isLoaded]);
  return (
    <Card
      ref={card}
      withBorder
      padding="md"
      radius="md"
      component="section"
      aria-label="Recovery rehearsals"
      className={classes.linked}
    >
      <h2 className={classes.title}>Recovery rehearsals</h2>
      <Loaded query={query} things="the rehearsals">
        {(standing) => <CardBody standing={standing} />}
      </Loaded>
    </Card>
  );
}

/** The running rehearsal, the last report, the schedule and earlier reports. `standing` is the server's state of all of these. */
function CardBody({ standing }: { standing: Standing }) {
  const start = useStartRehearsal();
  const [scheduling, setScheduling] = useState(false);
  const [last, ...earlier] = standing.items;
  return (
    <Stack gap="sm">
      {standing.started_at ? (
        <Sentence tone="busy">
          A rehearsal has been running for <Elapsed from={standing.started_at} />.
        </Sentence>
      ) : standing.requested_at ? (
        <Sentence tone="busy">A rehearsal is about to start.</Sentence>
      ) : null}
      {last ? (
        <RehearsalReport key={last.id} rehearsal={last} />
      ) : (
        <Text maw="72ch">
          No rehearsal yet. A rehearsal recovers Mainstay and each cluster from the off-site
          storages into a temporary directory, checks the data, and measures the loss and the
          duration. It changes no cluster and no storage.
        </Text>
      )}
      <Text size="sm">
        Schedule: {intervalText(standing.every_days)}.
        {standing.next_at ? (
          <>
            {' '}
            Next rehearsal: <Time at={standing.next_at} />.
          </>
        ) : null}{' '}
        Each rehearsal downloads the newest backup of every cluster.
      </Text>
      <ActError error={start.error} />
      <Group gap="sm" className={classes.screen}>
        <ActButton
          variant="default"
          loading={start.isPending}
          blocked={Boolean(standing.requested_at) && 'A rehearsal is running.'}
          onClick={() => start.mutate()}
        >
          Run rehearsal now
        </ActButton>
        <ActButton variant="default" onClick={() => setScheduling(true)}>
          Change schedule…
        </ActButton>
      </Group>
      {earlier.length > 0 ? <Earlier rehearsals={earlier} /> : null}
      {scheduling ? (
        <RehearsalScheduleDialog standing={standing} onClose={() => setScheduling(false)} />
      ) : null}
    </Stack>
  );
}

function Earlier({ rehearsals }: { rehearsals: readonly Rehearsal[] }) {
  return (
    <details className={classes.screen}>
      <summary>Earlier rehearsals ({rehearsals.length})</summary>
      {rehearsals.map((r) => (
        <details key={r.id} className={classes.earlier}>
          <summary>
            <strong>{r.passed ? 'Passed' : 'Failed'}</strong>, <Time at={r.started_at} />.{' '}
            {tallyText(r)}.
          </summary>
          <RehearsalReport rehearsal={r} />
        </details>
      ))}
    </details>
  );
}
