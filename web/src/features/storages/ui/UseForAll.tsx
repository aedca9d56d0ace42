import { Checkbox, Group, Stack } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import { Link } from '@tanstack/react-router';
import { clustersQuery, offsiteStoragesQuery } from '~/features/clusters';
import { useDraft } from '~/shared/lib/draft';
import { count } from '~/shared/lib/bytes';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { Loaded } from '~/shared/ui/Loaded';
import { ErrorMessage } from '~/shared/ui/Message';
import { ActButton } from '~/shared/ui/RoleGate';
import { Sentence } from '~/shared/ui/Sentence';
import { useUseForClusters, type ClusterOutcome } from '../queries';
import { clustersWithout, someNames } from '../use';

interface Props {
  project: string;
  storage: string;
}

/**
 * Names the clusters that do not use this off-site storage, with a button to change that. Only the first off-site storage of a project is
 * added to existing clusters automatically.
 */
export function UnusedBy({ project, storage, onUse }: Props & { onUse: () => void }) {
  const { data: clusters } = useQuery(clustersQuery(project));
  const { data: offsite } = useQuery(offsiteStoragesQuery(project));
  const without = clustersWithout(storage, clusters?.items ?? []);
  if (!offsite?.includes(storage) || without.length === 0) return null;
  const haveAnother = without.every((c) => c.storages?.some((name) => offsite.includes(name)));
  return (
    <Sentence tone={haveAnother ? 'idle' : 'warn'} banner>
      <Stack gap={4} align="flex-start">
        <span>
          {count(without.length, 'cluster')} {without.length === 1 ? 'does' : 'do'} not use{' '}
          {storage}: {someNames(without.map((c) => c.name))}.
        </span>
        <ActButton needs="admin" variant="default" size="compact-sm" onClick={onUse}>
          Use for all clusters…
        </ActButton>
      </Stack>
    </Sentence>
  );
}

/** Adds a storage to the chosen clusters and starts a backup of each. It then shows for which clusters that worked. */
export function UseForAllDialog({ project, storage, onClose }: Props & { onClose: () => void }) {
  const query = useQuery(clustersQuery(project));
  const [skipped, setSkipped] = useDraft<readonly string[]>(`use-${storage}-skipped`, []);
  const act = useUseForClusters(project, storage);
  const names = clustersWithout(storage, query.data?.items ?? []).map((c) => c.name);
  const chosen = names.filter((name) => !skipped.includes(name));
  const title = `Use ${storage} for all clusters`;
  if (act.data) {
    return (
      <ConfirmDialog
        opened
        onClose={onClose}
        title={title}
        action="Close"
        result
        onConfirm={onClose}
      >
        <Outcomes project={project} storage={storage} outcomes={act.data} />
      </ConfirmDialog>
    );
  }
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title={title}
      action="Use and back up now"
      busy={act.isPending}
      error={act.error}
      blocked={chosen.length === 0 ? 'Choose at least one cluster.' : undefined}
      onConfirm={() => act.mutate(chosen)}
    >
      <p style={{ margin: 0 }}>
        The backups and the PITR archives of these clusters will also go to {storage}. The first
        backup of each cluster starts now.
      </p>
      <Loaded query={query} things="the clusters">
        {() => (
          <Group gap="md" role="group" aria-label="Clusters">
            {names.map((name) => (
              <Checkbox
                key={name}
                label={name}
                checked={chosen.includes(name)}
                disabled={act.isPending}
                onChange={(e) =>
                  setSkipped(
                    e.currentTarget.checked
                      ? skipped.filter((other) => other !== name)
                      : [...skipped, name],
                  )
                }
              />
            ))}
          </Group>
        )}
      </Loaded>
    </ConfirmDialog>
  );
}

function Outcomes({ project, storage, outcomes }: Props & { outcomes: readonly ClusterOutcome[] }) {
  const started = outcomes.filter((o) => o.error === undefined).map((o) => o.cluster);
  return (
    <>
      {outcomes.map(({ cluster, error }) =>
        error === undefined ? null : (
          <Sentence key={cluster} tone="bad">
            Could not add {storage} to {cluster}. <ErrorMessage error={error} cluster={cluster} />
          </Sentence>
        ),
      )}
      {started.length > 0 ? (
        <>
          <Sentence tone="good">
            Backups of {someNames(started)} now also go to {storage}. Follow the first ones in{' '}
            <Link to="/p/$project/operations" params={{ project }}>
              Operations
            </Link>
            .
          </Sentence>
          <Sentence tone="idle">
            A recovery needs a{' '}
            <Link to="/p/$project/recovery" params={{ project }}>
              recovery kit
            </Link>{' '}
            that was saved after {storage} was added.
          </Sentence>
        </>
      ) : null}
    </>
  );
}
