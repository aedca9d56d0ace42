import type { ReactNode } from 'react';
import { Radio, Select, Stack, TextInput } from '@mantine/core';
import type { Cluster } from '~/api/schema';
import { useMay } from '~/shared/lib/role';
import type { Where } from '../model';

interface Props {
  cluster: Cluster;
  clusters: readonly Cluster[];
  where: Where | 'tables';
  setWhere: (where: Where | 'tables') => void;
  name: string;
  setName: (name: string) => void;
  /** The name of the cluster to overwrite if `where` is `other`. */
  other: string;
  setOther: (name: string) => void;
  /** The error in `name`, the name of the new cluster. */
  fault?: ReactNode;
  /** More options of a new cluster. */
  children: ReactNode;
}

/** Lets the user choose the target of a restore. A new cluster is the first choice, because it overwrites no data. */
export function RestoreWhere({
  cluster,
  clusters,
  where,
  setWhere,
  name,
  setName,
  other,
  setOther,
  fault,
  children,
}: Props) {
  const admin = useMay('admin');
  const others = clusters
    .filter((c) => c.name !== cluster.name && c.engine === cluster.engine)
    .map((c) => c.name);
  return (
    <Radio.Group
      value={where}
      onChange={(next) => setWhere(next as Where | 'tables')}
      aria-label="Where to restore"
    >
      <Stack gap="sm">
        <Radio
          value="new"
          label="A new cluster"
          description="Existing clusters and their data are not changed."
        />
        {where === 'new' ? (
          <Stack gap="sm" maw={360} ml={28}>
            <TextInput
              label="Name of the new cluster"
              value={name}
              onChange={(e) => setName(e.currentTarget.value)}
              error={fault}
              autoComplete="off"
              spellCheck={false}
            />
            {children}
          </Stack>
        ) : null}
        {admin ? (
          <Radio
            value="this"
            label={`This cluster, ${cluster.name}`}
            description="Its data is replaced. By default, a safety backup is made first, and the current data is kept for a few days."
          />
        ) : null}
        {admin && others.length > 0 ? (
          <Radio
            value="other"
            label="Another cluster"
            description="Its data is replaced by this backup."
          />
        ) : null}
        {admin && where === 'other' ? (
          <Select
            label="Cluster to overwrite"
            placeholder="Choose a cluster"
            data={others}
            value={other || null}
            onChange={(next) => setOther(next ?? '')}
            allowDeselect={false}
            maw={360}
            ml={28}
          />
        ) : null}
        {admin ? (
          <Radio
            value="tables"
            label="Single tables, deleted rows or keys"
            description="They are copied into a running cluster. Its other data is not changed."
          />
        ) : null}
      </Stack>
    </Radio.Group>
  );
}
