import { Group, Stack, Text } from '@mantine/core';
import { IconDownload } from '@tabler/icons-react';
import { entryOf } from '~/api/enums';
import type { Rehearsal, RehearsedCluster } from '~/api/schema';
import { checkName } from '~/features/storages';
import { Duration } from '~/shared/ui/Duration';
import { ActError } from '~/shared/ui/ErrorCard';
import { Facts } from '~/shared/ui/Facts';
import { Message, WithCommands } from '~/shared/ui/Message';
import { ActButton } from '~/shared/ui/RoleGate';
import { Sentence } from '~/shared/ui/Sentence';
import { Time } from '~/shared/ui/Time';
import { useRehearsalReport } from '../queries';
import { checkLook, RESULT_TONES, tallyText } from '../rehearsals';
import { save } from './KeyShown';
import classes from './Recovery.module.css';

/** The result of one rehearsal, and what it found for each cluster. */
export function RehearsalReport({ rehearsal: r }: { rehearsal: Rehearsal }) {
  const report = useRehearsalReport(r.id);
  const download = () =>
    report.mutate(undefined, {
      onSuccess: ({ markdown, file_name }) => save(markdown.trimEnd(), file_name),
    });
  return (
    <Stack gap="sm">
      <Sentence tone={r.passed ? 'good' : 'bad'} banner>
        <strong>Rehearsal {r.passed ? 'passed' : 'failed'}.</strong> Started{' '}
        <Time at={r.started_at} />, took <Duration seconds={r.seconds} />. {tallyText(r)}.{' '}
        {r.error ? <Message text={r.error} actions={r.error_actions} /> : null}
      </Sentence>
      {r.warnings.map((warning) => (
        <Sentence key={warning} tone="warn">
          <Message text={warning} />
        </Sentence>
      ))}
      {r.storage && r.control_plane_as_of ? (
        <Text size="sm">
          Mainstay’s own data came from its backup of <Time at={r.control_plane_as_of} /> in{' '}
          {r.storage}.
        </Text>
      ) : null}
      <ul className={classes.list} aria-label="Result for each cluster">
        {r.clusters.map((c) => (
          <ClusterResult key={`${c.project}/${c.cluster}`} cluster={c} />
        ))}
      </ul>
      <ActError error={report.error} />
      <Group className={classes.screen}>
        <ActButton
          variant="default"
          size="compact-sm"
          leftSection={<IconDownload size={16} stroke={1.75} />}
          loading={report.isPending}
          onClick={download}
        >
          Download report
        </ActButton>
      </Group>
    </Stack>
  );
}

function ClusterResult({ cluster: c }: { cluster: RehearsedCluster }) {
  const none = 'The cluster did not pass';
  const facts = [
    ['Data as of', <Time key="as-of" at={c.data_as_of} none={none} />],
    ['Loss at most', <Duration key="loss" seconds={c.loss_seconds} none={none} />],
    ['Duration', <Duration key="duration" seconds={c.seconds} none="No restore was started" />],
  ] as const;
  return (
    <li className={classes.result}>
      <Sentence tone={entryOf(RESULT_TONES, c.result) ?? 'unknown'}>
        <strong>
          {c.project}/{c.cluster}
        </strong>
        : {c.result}. {c.reason ? <Message text={c.reason} actions={c.reason_actions} /> : null}
      </Sentence>
      {c.result === 'skipped' ? null : <Facts facts={facts} />}
      {c.notes.map((note) => (
        <Sentence key={note} tone="idle">
          <Message text={note} />
        </Sentence>
      ))}
      {c.checks.length > 0 ? (
        <details open={c.result === 'failed'}>
          <summary>Checks ({c.checks.length})</summary>
          {c.checks.map((check) => (
            <Sentence key={check.name + check.detail} tone={checkLook(check).tone}>
              {checkName(check.name)}, {checkLook(check).word}:{' '}
              <WithCommands text={check.detail} actions={check.actions} />
            </Sentence>
          ))}
        </details>
      ) : null}
    </li>
  );
}
