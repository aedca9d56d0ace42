import { Button, Card, Group } from '@mantine/core';
import { IconCircleCheck } from '@tabler/icons-react';
import { useQuery } from '@tanstack/react-query';
import { useNavigate } from '@tanstack/react-router';
import { notifiersQuery } from '~/features/alerts';
import { clustersQuery } from '~/features/clusters';
import { projectQuery } from '~/features/projects';
import { storagesQuery } from '~/features/storages';
import { prefer, usePreference } from '~/shared/lib/preferences';
import { useMay } from '~/shared/lib/role';
import { ActButton } from '~/shared/ui/RoleGate';
import { isOpen, stepsOf, type Step } from '../model';
import classes from './Checklist.module.css';

/** The list of steps to set up a project. Only owners see it, because only they may do all steps. */
export function Checklist({ project }: { project: string }) {
  return useMay('owner') ? <Steps project={project} /> : null;
}

function Steps({ project }: { project: string }) {
  const hiddenInProjects = usePreference('ready');
  const clusters = useQuery(clustersQuery(project)).data?.items;
  const storages = useQuery(storagesQuery(project)).data?.items;
  const notifiers = useQuery(notifiersQuery(project)).data?.items;
  const { data } = useQuery(projectQuery(project));
  const steps = stepsOf({ clusters, storages, notifiers, project: data });
  // Without a cluster the list cannot be hidden, because it has the button that creates the first one.
  const hasNoCluster = clusters?.length === 0;
  if (!isOpen(steps) || (hiddenInProjects.includes(project) && !hasNoCluster)) return null;
  return (
    <Card withBorder padding="md" radius="md" component="section" aria-label="Set up" className={classes.card}>
      <Group justify="space-between" gap="sm">
        <h2 className={classes.title}>Set up</h2>
        {hasNoCluster ? null : (
          <Button variant="subtle" size="compact-sm" onClick={() => prefer({ ready: [...hiddenInProjects, project] })}>
            Hide
          </Button>
        )}
      </Group>
      <ol className={classes.steps}>
        {steps.map((s, n) => (
          <Row key={s.title} project={project} step={s} number={n + 1} filled={hasNoCluster && n === 0} />
        ))}
      </ol>
    </Card>
  );
}

/** One step. `done` is undefined while its data loads, and the step then has no button. `filled` highlights the button. */
function Row({ project, step: s, number, filled }: { project: string; step: Step; number: number; filled: boolean }) {
  const navigate = useNavigate();
  const go = () => void navigate({ to: `/p/$project/${s.path}`, params: { project }, search: s.path === 'clusters/new' ? {} : { open: true } });
  return (
    <li className={classes.step} data-done={s.done || undefined}>
      {s.done ? <IconCircleCheck size={24} stroke={1.75} role="img" aria-label="Done:" className={classes.done} /> : <span className={classes.number}>{number}</span>}
      <span className={classes.name}>{s.title}</span>
      {s.done === false ? (
        <ActButton needs="owner" variant={filled ? 'filled' : 'default'} size="compact-md" className={classes.action} onClick={go}>
          {s.action}
        </ActButton>
      ) : null}
    </li>
  );
}
