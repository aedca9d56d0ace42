import { useState } from 'react';
import { Button, Card, Group } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import { Sentence } from '~/shared/ui/Sentence';
import { summaryOf } from '../model';
import { doctorQuery } from '../queries';
import { FindingItem } from './FindingItem';
import classes from './Doctor.module.css';

/** What stands between the project and production: one line, and the findings on request. */
export function DoctorCard({ project }: { project: string }) {
  const { data, isError } = useQuery(doctorQuery(project));
  const [expanded, setExpanded] = useState(false);
  const findings = data?.findings ?? [];
  const summary = summaryOf(findings);
  return (
    <Card withBorder padding="md" radius="md" component="section" aria-label="Production readiness" className={classes.card}>
      <Group justify="space-between" gap="sm" mih={26}>
        <Group gap="sm">
          <h2 className={classes.title}>Production readiness</h2>
          {isError ? <Sentence tone="unknown">The checks could not be run.</Sentence> : null}
          {data && !isError ? <Sentence tone={summary.tone}>{summary.text}</Sentence> : null}
        </Group>
        {findings.length > 0 ? (
          <Button variant="subtle" size="compact-sm" aria-expanded={expanded} onClick={() => setExpanded(!expanded)}>
            {expanded ? 'Hide findings' : 'Show findings'}
          </Button>
        ) : null}
      </Group>
      {expanded ? (
        <ul className={classes.findings}>
          {findings.map((f) => (
            <FindingItem key={`${f.code} ${f.state}`} project={project} finding={f} />
          ))}
        </ul>
      ) : null}
    </Card>
  );
}
