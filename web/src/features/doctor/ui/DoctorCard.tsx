import { useState } from 'react';
import { Button, Card, Group, Text } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import { prefer, usePreference } from '~/shared/lib/preferences';
import { useMay } from '~/shared/lib/role';
import { Sentence } from '~/shared/ui/Sentence';
import { summaryOf } from '../model';
import { doctorQuery } from '../queries';
import { FindingItem } from './FindingItem';
import classes from './Doctor.module.css';

/** The checklist for production, which is the server's findings in its order. Owners see the list until it is done or they hide it. */
export function DoctorCard({ project }: { project: string }) {
  const { data, isError } = useQuery(doctorQuery(project));
  const owner = useMay('owner');
  const hiddenIn = usePreference('ready');
  const [asked, setAsked] = useState<boolean>();
  const findings = data?.findings ?? [];
  const summary = summaryOf(findings);
  const expanded =
    asked ?? (owner && !hiddenIn.includes(project) && findings.some((f) => f.state === 'open'));
  const toggle = () => {
    setAsked(!expanded);
    prefer({
      ready: expanded ? [...hiddenIn, project] : hiddenIn.filter((other) => other !== project),
    });
  };
  return (
    <Card
      withBorder
      padding="md"
      radius="md"
      component="section"
      aria-label="Production readiness"
      className={classes.card}
    >
      <Group justify="space-between" gap="sm" mih={26}>
        <Group gap="sm">
          <h2 className={classes.title}>Production readiness</h2>
          {isError ? <Sentence tone="unknown">The checks could not be run.</Sentence> : null}
          {data && !isError ? <Sentence tone={summary.tone}>{summary.text}</Sentence> : null}
        </Group>
        {findings.length > 0 ? (
          <Button variant="subtle" size="compact-sm" aria-expanded={expanded} onClick={toggle}>
            {expanded ? 'Hide findings' : 'Show findings'}
          </Button>
        ) : null}
      </Group>
      {expanded ? (
        <ul className={classes.findings}>
          {findings.map((f, n) => (
            <FindingItem
              key={`${f.code} ${f.state}`}
              project={project}
              finding={f}
              isNext={n === 0 && f.state === 'open'}
            />
          ))}
        </ul>
      ) : null}
      {expanded || findings.length === 0
        ? data?.backup_locks?.map((locks) => (
            <Text key={locks.project} size="sm" mt="xs">
              Backups: {locks.detail}.
            </Text>
          ))
        : null}
    </Card>
  );
}
