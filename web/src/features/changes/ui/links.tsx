import type { ReactNode } from 'react';
import { Anchor } from '@mantine/core';
import { Link } from '@tanstack/react-router';
import type { Cluster, DataChange } from '~/api/schema';
import { LinkButton } from '~/shared/ui/LinkButton';
import { capitalized } from '../model';
import { useHasChanges } from './useNotableChanges';

/** Leads to the changes of a cluster, if its engine has them. */
export function FindMistakeButton({
  project,
  cluster,
  variant = 'default',
}: {
  project: string;
  cluster: Cluster;
  variant?: 'default' | 'filled';
}) {
  return useHasChanges(project, cluster) ? (
    <LinkButton to={`/p/${project}/clusters/${cluster.name}/changes`} variant={variant}>
      Find and undo a mistake
    </LinkButton>
  ) : null;
}

/** Leads to the drawer of a change. Its text is the change's summary by default. */
export function ChangeLink({
  project,
  change,
  children = capitalized(change.summary),
}: {
  project: string;
  change: DataChange;
  children?: ReactNode;
}) {
  return (
    <Anchor
      inherit
      underline="always"
      style={{ overflowWrap: 'anywhere' }}
      renderRoot={(props) => (
        <Link
          to="/p/$project/clusters/$cluster/changes"
          params={{ project, cluster: change.cluster }}
          search={{ change: change.id }}
          {...props}
        />
      )}
    >
      {children}
    </Anchor>
  );
}
