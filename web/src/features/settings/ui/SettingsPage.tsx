import { useState } from 'react';
import { flushSync } from 'react-dom';
import { Button, Group, Stack, Switch, Text, TextInput, UnstyledButton } from '@mantine/core';
import { IconChevronDown, IconChevronRight } from '@tabler/icons-react';
import { useQuery } from '@tanstack/react-query';
import { useParams } from '@tanstack/react-router';
import type { Parameter } from '~/api/schema';
import { clusterQuery } from '~/features/clusters';
import { SafeguardsCard } from '~/features/safeguards';
import { useDraft } from '~/shared/lib/draft';
import { count } from '~/shared/lib/bytes';
import { withActions } from '~/shared/lib/messages';
import { useMay } from '~/shared/lib/role';
import { useTitle } from '~/shared/lib/title';
import { EmptyState } from '~/shared/ui/EmptyState';
import { ErrorCard } from '~/shared/ui/ErrorCard';
import { Message } from '~/shared/ui/Message';
import { ActButton } from '~/shared/ui/RoleGate';
import { Sentence } from '~/shared/ui/Sentence';
import { Waiting } from '~/shared/ui/Skeletons';
import { useLeaveGuard } from '~/shared/ui/useLeaveGuard';
import { changed, customParameter, fault, grouped, groupOf, matches } from '../model';
import { settingsQuery } from '../queries';
import { ExtensionsCard } from './ExtensionsCard';
import { MaintenanceCard } from './MaintenanceCard';
import { ParameterRow } from './ParameterRow';
import { PoolingCard } from './PoolingCard';
import { ReplicationCard } from './ReplicationCard';
import { ReviewDialog } from './ReviewDialog';
import classes from './SettingsPage.module.css';

/** The page with a cluster's engine parameters, followed by the cards for extensions, replication, pooling, maintenance and safeguards. */
export function SettingsPage() {
  const { project, cluster } = useParams({ from: '/shell/p/$project/clusters/$cluster/settings' });
  useTitle(cluster, 'Settings');
  const query = useQuery(settingsQuery(project, cluster));
  const { data: loadedCluster } = useQuery(clusterQuery(project, cluster));
  if (query.isPending) return <Waiting />;
  if (!query.data)
    return (
      <ErrorCard error={query.error} things="the settings" retry={() => void query.refetch()} />
    );
  return (
    <Stack gap="lg">
      {withActions(query.data.warnings, query.data.warning_messages).map((warning) => (
        <Sentence key={warning.text} tone="warn" banner>
          <Message {...warning} />
        </Sentence>
      ))}
      <Editor
        project={project}
        cluster={cluster}
        {...query.data}
        reload={() => void query.refetch()}
      />
      {loadedCluster ? (
        <ExtensionsCard
          key={`extensions ${loadedCluster.id}`}
          project={project}
          cluster={loadedCluster}
        />
      ) : null}
      {loadedCluster ? (
        <ReplicationCard key={loadedCluster.id} project={project} cluster={loadedCluster} />
      ) : null}
      {loadedCluster ? (
        <PoolingCard
          key={`pooling ${loadedCluster.id}`}
          project={project}
          cluster={loadedCluster}
        />
      ) : null}
      {loadedCluster ? (
        <MaintenanceCard
          key={`maintenance ${loadedCluster.id}`}
          project={project}
          cluster={loadedCluster}
        />
      ) : null}
      {loadedCluster ? <SafeguardsCard project={project} cluster={loadedCluster} /> : null}
    </Stack>
  );
}

interface Props {
  project: string;
  cluster: string;
  parameters: Parameter[];
  settings: Record<string, string>;
  accepts_custom?: boolean;
  tag?: string;
  reload: () => void;
}

/** With at most this many parameters, all groups start expanded. */
const MAX_EXPANDED = 12;

/**
 * The searchable list of the parameters, in groups. Edits collect in a draft, in which `null` resets a parameter, until they are reviewed
 * and applied.
 */
function Editor({
  project,
  cluster,
  parameters: listed,
  settings,
  accepts_custom: acceptsCustom,
  tag,
  reload,
}: Props) {
  // A custom parameter, such as `app.tenant`, can hold a secret. So all but the engine's own parameters are named to `useDraft` as
  // secrets, which it does not store in the browser.
  const isOfEngine = (name: string) => listed.some((p) => p.name === name && !p.custom);
  const [draft, setDraft] = useDraft<Readonly<Record<string, string | null>>>(
    'parameters',
    {},
    (edits) => Object.keys(edits).filter((name) => !isOfEngine(name)),
  );
  // A new filter forgets which groups were opened or closed.
  const [{ text = '', changedOnly = false, toggled }, setView] = useState<{
    text?: string;
    changedOnly?: boolean;
    toggled?: Record<string, boolean>;
  }>({});
  const [reviewing, setReviewing] = useState(false);
  const [refusal, setRefusal] = useState<unknown>();
  const [showsAdvanced, setShowsAdvanced] = useState(false);
  const admin = useMay('admin');
  const isListed = (name: string) => listed.some((p) => p.name === name);
  const parameters = [
    ...listed,
    ...Object.keys(draft).flatMap((name) => (isListed(name) ? [] : (customParameter(name) ?? []))),
  ];
  const typed = acceptsCustom && admin ? customParameter(text) : undefined;
  const addable = typed && !parameters.some((p) => p.name === typed.name) ? typed.name : undefined;
  const changes = changed(parameters, settings, draft);
  const faults = changes.filter((c) => !c.reset && fault(c.parameter, c.to));
  const restarts = changes.filter((c) => c.parameter.needs_restart).length;
  const guard = useLeaveGuard(reviewing ? 0 : changes.length);
  const isChanged = (p: Parameter) => p.name in settings || changes.some((c) => c.parameter === p);
  const shown = parameters.filter(
    (p) =>
      matches(p, text) &&
      (isChanged(p) || (!changedOnly && (!p.advanced || showsAdvanced || text.trim() !== ''))),
  );
  const groups = grouped(shown);
  const isOpen = (title: string) =>
    toggled?.[title] ??
    (text.trim() !== '' || changedOnly || groups.length === 1 || parameters.length <= MAX_EXPANDED);
  const summary =
    faults.length > 0
      ? `${count(faults.length, 'field')} ${faults.length === 1 ? 'is' : 'are'} invalid`
      : `${count(changes.length, 'change')}${restarts > 0 ? `, ${restarts} ${restarts === 1 ? 'needs' : 'need'} a restart` : ''}`;
  // Opens the review dialog, or else reveals and focuses the first invalid field. `flushSync` renders that field before it is focused.
  const review = () => {
    const [first] = faults;
    if (!first) return setReviewing(true);
    const title = groupOf(first.parameter);
    if (!shown.includes(first.parameter) || !isOpen(title))
      flushSync(() => setView({ toggled: { [title]: true } }));
    return document.getElementById(`parameter-${first.parameter.name}`)?.focus();
  };
  return (
    <Stack gap="md">
      <Group justify="space-between" gap="sm" className={classes.bar}>
        <Group gap="sm">
          <TextInput
            aria-label="Search parameters"
            placeholder="Search parameters"
            value={text}
            onChange={(e) => setView({ text: e.currentTarget.value, changedOnly })}
            w={240}
          />
          <Switch
            label="Changed only"
            checked={changedOnly}
            onChange={(e) => setView({ text, changedOnly: e.currentTarget.checked })}
          />
          {listed.some((p) => p.advanced) ? (
            <Switch
              label="Show advanced"
              checked={showsAdvanced}
              onChange={(e) => setShowsAdvanced(e.currentTarget.checked)}
            />
          ) : null}
          {addable ? (
            <Button variant="default" onClick={() => setDraft({ ...draft, [addable]: '' })}>
              Add {addable}
            </Button>
          ) : null}
        </Group>
        {changes.length > 0 ? (
          <Group gap="sm">
            <Text size="sm" c="dimmed" role="status">
              {summary}
            </Text>
            <Button variant="default" onClick={() => setDraft({})}>
              Discard
            </Button>
            <ActButton needs="admin" onClick={review}>
              Review…
            </ActButton>
          </Group>
        ) : null}
      </Group>
      {shown.length === 0 ? (
        <EmptyState
          action={
            <Button variant="default" onClick={() => setView({})}>
              Clear filters
            </Button>
          }
        >
          No parameters match.
          {acceptsCustom && admin
            ? ' To add a parameter of your application, type its whole name, such as app.tenant.'
            : ''}
        </EmptyState>
      ) : (
        <div className={classes.groups}>
          {groups.map(({ title, parameters: members }) => {
            const Chevron = isOpen(title) ? IconChevronDown : IconChevronRight;
            const differing = members.filter(isChanged).length;
            return (
              <div key={title}>
                <h2 className={classes.title}>
                  <UnstyledButton
                    className={classes.group}
                    aria-expanded={isOpen(title)}
                    onClick={() =>
                      setView({
                        text,
                        changedOnly,
                        toggled: { ...toggled, [title]: !isOpen(title) },
                      })
                    }
                  >
                    <Chevron size={16} stroke={1.75} aria-hidden />
                    {title}
                    <span className={classes.dim}>
                      {count(members.length, 'parameter')}
                      {differing > 0 ? `, ${differing} changed` : ''}
                    </span>
                  </UnstyledButton>
                </h2>
                {isOpen(title) ? (
                  <ul className={classes.list} aria-label={title}>
                    {members.map((p) => (
                      <ParameterRow
                        key={p.name}
                        parameter={p}
                        set={settings[p.name]}
                        draft={draft[p.name]}
                        readOnly={!admin}
                        refusal={reviewing ? undefined : refusal}
                        change={(value) => {
                          setDraft({ ...draft, [p.name]: value });
                          setRefusal(undefined);
                        }}
                      />
                    ))}
                  </ul>
                ) : null}
              </div>
            );
          })}
        </div>
      )}
      {reviewing ? (
        <ReviewDialog
          project={project}
          cluster={cluster}
          changes={changes}
          tag={tag}
          onClose={(error) => {
            setReviewing(false);
            setRefusal(error);
          }}
          onDone={() => {
            setReviewing(false);
            setDraft({});
          }}
          onStale={reload}
        />
      ) : null}
      {guard}
    </Stack>
  );
}
