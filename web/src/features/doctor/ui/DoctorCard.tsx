import { Button, Card, Group, Text } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import { prefer, usePreference } from '~/shared/lib/preferences';
import { Sentence } from '~/shared/ui/Sentence';
import { summaryOf } from '../model';
import { doctorQuery } from '../queries';
import { FindingItem } from './FindingItem';
import classes from './Doctor.module.css';

/** The checklist for production, which is the server's findings in its order. Until the user opens it, it shows only the most urgent one. */
export function DoctorCard({ project }: { project: string }) {
  const { data, isError } = useQuery(doctorQuery(project));
  const openedIn = usePreference('checklistOpenIn');
  const findings = data?.findings ?? [];
  const summary = summaryOf(findings);
  const mostUrgent = findings.find((finding) => finding.state === 'open');
  const expanded = openedIn.includes(project);
  const toggle = () =>
    prefer({
      checklistOpenIn: expanded
        ? openedIn.filter((other) => other !== project)
        : [...openedIn, project],
    });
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
          {mostUrgent && !expanded && !isError ? (
            <Text c="dimmed">Most urgent: {mostUrgent.title}.</Text>
          ) : null}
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
