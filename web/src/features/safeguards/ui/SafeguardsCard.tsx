import { Card } from '@mantine/core';
import type { Cluster } from '~/api/schema';
import { AssertionsRow } from './AssertionsRow';
import { PolicyRow } from './PolicyRow';
import { StoragesRow } from './StoragesRow';
import classes from './Safeguards.module.css';

/** The settings for all backups of a cluster: their storages, the backup policy, and the checks of restore tests. */
export function SafeguardsCard({ project, cluster }: { project: string; cluster: Cluster }) {
  return (
    <Card
      withBorder
      padding="md"
      radius="md"
      component="section"
      className={classes.card}
      aria-label="Backup settings"
    >
      <h2 className={classes.title}>Backup settings</h2>
      <ul className={classes.list}>
        <StoragesRow project={project} cluster={cluster} />
        <PolicyRow project={project} cluster={cluster} />
        {cluster.attached ? null : <AssertionsRow project={project} cluster={cluster} />}
      </ul>
    </Card>
  );
}
