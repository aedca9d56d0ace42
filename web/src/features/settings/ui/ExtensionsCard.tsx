import { useState } from 'react';
import { Card, Group, NativeSelect, Stack } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import type { Cluster, Extension } from '~/api/schema';
import { useEngine } from '~/features/clusters';
import { databasesQuery } from '~/features/users';
import { useDraft } from '~/shared/lib/draft';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { Loaded } from '~/shared/ui/Loaded';
import { Message } from '~/shared/ui/Message';
import { ActButton } from '~/shared/ui/RoleGate';
import { Sentence } from '~/shared/ui/Sentence';
import { extensionsQuery, useSetExtension } from '../queries';
import classes from './SettingsPage.module.css';

/**
 * Lists, adds and removes the extensions of a database, for engines that have extensions. The list comes from the primary, so the cluster
 * must run. An extension's `created` is its version in the database, or `null` if it is not added.
 */
export function ExtensionsCard({ project, cluster: c }: { project: string; cluster: Cluster }) {
  const supported = useEngine(project, c)?.capabilities.includes('extensions') ?? false;
  const serving = c.status === 'running' || c.status === 'degraded';
  const { data: databases = [] } = useQuery({
    ...databasesQuery(project, c.name),
    enabled: supported && serving,
  });
  const [chosen, setChosen] = useState<string>();
  // Undefined for the cluster's own database, and for one that was deleted meanwhile.
  const database = databases.find((d) => d.name === chosen && !d.default)?.name;
  const query = useQuery({
    ...extensionsQuery(project, c.name, database),
    enabled: supported && serving,
  });
  const [adding, setAdding] = useState(false);
  const [removing, setRemoving] = useState<string>();
  if (!supported) return null;
  const blocked = !serving && `${c.name} is not running.`;
  const common = { project, cluster: c.name, database };
  const choices = [
    { value: '', label: databases.find((d) => d.default)?.name ?? "The cluster's database" },
    ...databases.filter((d) => !d.default).map((d) => d.name),
  ];
  return (
    <Card withBorder padding="md" radius="md" component="section" aria-label="Extensions">
      <Stack gap="sm">
        <h2 className={classes.title}>Extensions</h2>
        {choices.length > 1 ? (
          <NativeSelect
            label="Database"
            data={choices}
            value={database ?? ''}
            onChange={(e) => setChosen(e.currentTarget.value)}
          />
        ) : null}
        {!serving && !query.data ? (
          <Sentence tone="idle">Extensions are shown while {c.name} is running.</Sentence>
        ) : (
          <Loaded query={query} things="the extensions">
            {({ items }) => (
              <>
                {items.some((e) => e.created) ? null : (
                  <span>The database has no extensions yet.</span>
                )}
                {items
                  .filter((e) => e.created)
                  .map((e) => (
                    <Group key={e.name} justify="space-between" wrap="nowrap" gap="sm">
                      <div>
                        <span className={classes.name}>{e.name}</span> {e.created}
                        <span className={classes.dim}>{e.about}</span>
                        {e.permission ? (
                          <span className={classes.dim}>{describePermission(e.permission)}</span>
                        ) : null}
                      </div>
                      <ActButton
                        needs="admin"
                        variant="subtle"
                        size="compact-sm"
                        flex="none"
                        blocked={blocked}
                        aria-label={`Remove ${e.name}`}
                        onClick={() => setRemoving(e.name)}
                      >
                        Remove…
                      </ActButton>
                    </Group>
                  ))}
                <Group>
                  <ActButton
                    needs="admin"
                    variant="default"
                    blocked={blocked}
                    onClick={() => setAdding(true)}
                  >
                    Add extension…
                  </ActButton>
                </Group>
                {adding ? (
                  <AddDialog
                    {...common}
                    offered={items.filter((e) => !e.created)}
                    onClose={() => setAdding(false)}
                  />
                ) : null}
              </>
            )}
          </Loaded>
        )}
      </Stack>
      {removing ? (
        <RemoveDialog {...common} name={removing} onClose={() => setRemoving(undefined)} />
      ) : null}
    </Card>
  );
}

/** Says whether an extension that needs an administrator's permission has it, and which parameter changes that. */
function describePermission({ setting, granted }: NonNullable<Extension['permission']>): string {
  return granted
    ? `Allowed. To withdraw that, turn off the parameter ${setting}.`
    : `Turned off. To allow it, turn on the parameter ${setting}.`;
}

interface Props {
  project: string;
  cluster: string;
  database: string | undefined;
  onClose: () => void;
}

function AddDialog({
  project,
  cluster,
  database,
  offered,
  onClose,
}: Props & { offered: readonly Extension[] }) {
  const [name, setName] = useDraft(`extension-${database}`, '');
  const set = useSetExtension(project, cluster, database);
  const chosen = offered.find((e) => e.name === name);
  const data = [
    { value: '', label: 'Choose an extension' },
    ...offered.map((e) => ({
      value: e.name,
      label: e.install_hint ? `${e.name} (not installed)` : e.name,
    })),
  ];
  const blocked = chosen ? (chosen.install_hint ?? undefined) : 'Choose an extension.';
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title={`Add an extension to ${database ?? cluster}`}
      action="Add extension"
      busy={set.isPending}
      error={set.error}
      blocked={blocked}
      onConfirm={() => set.mutate({ name, wanted: true }, { onSuccess: onClose })}
    >
      <NativeSelect
        label="Extension"
        data={data}
        value={name}
        onChange={(e) => setName(e.currentTarget.value)}
      />
      {chosen ? (
        <span>
          <Message text={chosen.about} />
        </span>
      ) : null}
      {chosen?.install_hint ? (
        <Sentence tone="warn">
          Not installed on the host. <Message text={chosen.install_hint} />
        </Sentence>
      ) : null}
      {chosen?.permission && !chosen.permission.granted ? (
        <Sentence tone="warn">
          This turns on {chosen.permission.setting} for all of {cluster}. {chosen.permission.allows}
        </Sentence>
      ) : null}
      {chosen?.preload ? (
        <Sentence tone="idle">
          The server loads this extension at its start, so it may need a restart of {cluster}.
        </Sentence>
      ) : null}
    </ConfirmDialog>
  );
}

function RemoveDialog({ project, cluster, database, name, onClose }: Props & { name: string }) {
  const set = useSetExtension(project, cluster, database);
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title={`Remove ${name}`}
      action="Remove extension"
      typed={name}
      danger
      busy={set.isPending}
      error={set.error}
      onConfirm={() => set.mutate({ name, wanted: false }, { onSuccess: onClose })}
    >
      <p style={{ margin: 0 }}>
        The extension {name} and all database objects that belong to it will be removed from{' '}
        {database ? `the database ${database} of ${cluster}` : cluster}.
      </p>
    </ConfirmDialog>
  );
}
