import { Checkbox, Group, Stack, Text } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import { useNavigate, useSearch } from '@tanstack/react-router';
import { polled } from '~/api/polling';
import { clusterQuery } from '~/features/clusters';
import { EngineTab, type TabProps } from '~/features/clusters/ui/EngineTab';
import { EmptyState } from '~/shared/ui/EmptyState';
import { LinkButton } from '~/shared/ui/LinkButton';
import { PeriodSelect } from '~/shared/ui/PeriodFields';
import { UrlTextInput } from '~/shared/ui/UrlTextInput';
import { clean } from '~/search';
import { isNotableOnly } from '../model';
import type { ChangesSearch } from '../search';
import { ChangeDrawer } from './ChangeDrawer';
import { ChangeList } from './ChangeList';
import classes from './Changes.module.css';

/** The page on which the user finds a wrong change of a cluster's data, and undoes it. The list also works while the cluster is stopped. */
export function ChangesPage() {
  return <EngineTab title="Changes" page={Changes} />;
}

function Changes({ project, cluster, has }: TabProps) {
  const search = useSearch({ from: '/shell/p/$project/clusters/$cluster/changes' });
  const navigate = useNavigate({ from: '/p/$project/clusters/$cluster/changes' });
  // Events report neither the start of archiving nor that of the recovery window.
  useQuery({ ...clusterQuery(project, cluster.name), ...polled(10_000) });
  const change = (part: ChangesSearch & { restore?: string; before?: string }, replace = true) =>
    void navigate({
      search: (before) => clean({ ...before, ...part }),
      replace,
      resetScroll: false,
    });
  const hasKeys = !has('databases');
  if (!has('changes') || !cluster.point_in_time) {
    return (
      <EmptyState
        action={
          <LinkButton to={`/p/${project}/clusters/${cluster.name}/backups`}>
            View backups
          </LinkButton>
        }
      >
        {has('changes')
          ? `No changes of ${cluster.name} are known, because its point-in-time recovery (PITR) is off. To get data back now, restore a backup. Only mistakes that are made while PITR is on can be undone here.`
          : `The changes of ${cluster.name} cannot be listed for its engine. To get data back, restore a backup.`}
      </EmptyState>
    );
  }
  return (
    <Stack gap="md">
      <Text maw="80ch">
        {hasKeys
          ? 'Find the command that deleted keys by mistake, and undo only that. Later writes stay. Notable changes are those that emptied a database, or deleted many keys.'
          : 'Find the transaction that went wrong, and undo only that. Later writes stay. Notable changes are those that dropped or emptied something, or updated or deleted many rows.'}
      </Text>
      <Group gap="sm" align="flex-start" role="search" aria-label="Changes">
        {hasKeys ? null : (
          <UrlTextInput
            type="search"
            label="Search by table"
            placeholder="Whole name, such as orders"
            className={classes.search}
            autoComplete="off"
            autoCapitalize="off"
            spellCheck={false}
            value={search.table}
            onChange={(table) => change({ table })}
          />
        )}
        <PeriodSelect period={search} all="Whole recovery window" onChange={change} />
        <Checkbox
          label="Only notable changes"
          mt={{ base: 0, sm: 32 }}
          checked={isNotableOnly(search)}
          onChange={(event) => change({ notable: event.currentTarget.checked })}
        />
      </Group>
      <ChangeList
        project={project}
        cluster={cluster}
        search={search}
        onSearch={change}
        onOpen={({ id }) => change({ change: id }, false)}
      />
      {search.change ? (
        <ChangeDrawer
          key={search.change}
          project={project}
          cluster={cluster.name}
          id={search.change}
          onClose={() => change({ change: undefined })}
          onRestore={(before) => change({ change: undefined, restore: 'newest', before }, false)}
        />
      ) : null}
    </Stack>
  );
}
