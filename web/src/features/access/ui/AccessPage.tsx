import { useState, type FormEvent } from 'react';
import { ActionIcon, Button, Group, Stack, Table, Text, TextInput } from '@mantine/core';
import { IconTrash } from '@tabler/icons-react';
import { useQuery } from '@tanstack/react-query';
import { useParams } from '@tanstack/react-router';
import type { AllowEntry, Cluster } from '~/api/schema';
import { clusterQuery } from '~/features/clusters';
import { count } from '~/shared/lib/bytes';
import { useDraft, useEditDraft } from '~/shared/lib/draft';
import { useMay } from '~/shared/lib/role';
import { useTitle } from '~/shared/lib/title';
import { ErrorCard } from '~/shared/ui/ErrorCard';
import { ActButton } from '~/shared/ui/RoleGate';
import { Sentence } from '~/shared/ui/Sentence';
import { Waiting } from '~/shared/ui/Skeletons';
import { useLeaveGuard } from '~/shared/ui/useLeaveGuard';
import { allows, changes, entryFault, howMany, newAddresses } from '../model';
import { allowListQuery } from '../queries';
import { ApplyDialog } from './ApplyDialog';
import { ConnectionLog } from './ConnectionLog';
import { ExtraEndpointCard } from './ExtraEndpointCard';
import { TlsCard } from './TlsCard';
import classes from './AccessPage.module.css';

/** A cluster's network access: its allow-list, TLS, extra endpoint and log of connections. */
export function AccessPage() {
  const { project, cluster } = useParams({ from: '/shell/p/$project/clusters/$cluster/access' });
  useTitle(cluster, 'Network access');
  return (
    <Stack gap="xl">
      <AllowList project={project} cluster={cluster} />
      <TlsCard project={project} cluster={cluster} />
      <ExtraEndpointCard project={project} cluster={cluster} />
      <ConnectionLog project={project} cluster={cluster} />
    </Stack>
  );
}

function AllowList({ project, cluster }: { project: string; cluster: string }) {
  const query = useQuery(allowListQuery(project, cluster));
  if (query.isPending) return <Waiting />;
  if (!query.data)
    return (
      <ErrorCard error={query.error} things="the allow-list" retry={() => void query.refetch()} />
    );
  return (
    <Editor
      key={cluster}
      project={project}
      cluster={cluster}
      saved={query.data.allow_list}
      tag={query.data.tag}
      address={query.data.your_address ?? undefined}
      reload={() => void query.refetch()}
    />
  );
}

interface EditorProps {
  project: string;
  cluster: string;
  saved: readonly AllowEntry[];
  /** The ETag of `saved`. */
  tag?: string;
  /** The IP address from which the user would connect to the cluster. */
  address?: string;
  reload: () => void;
}

/** Edits a draft of the allow-list, whose changes are applied together. */
function Editor({ project, cluster, saved, tag, address, reload }: EditorProps) {
  const [list, setList, markSaved] = useEditDraft<readonly AllowEntry[]>('allow-list', saved);
  const [reviewing, setReviewing] = useState(false);
  const { data: c } = useQuery(clusterQuery(project, cluster));
  const admin = useMay('admin');
  const changed = changes(saved, list);
  const changeCount = howMany(changed);
  const guard = useLeaveGuard(reviewing ? 0 : changeCount);
  const remove = (cidr: string) => setList(list.filter((e) => e.cidr !== cidr));
  return (
    <Stack gap="md">
      <ReachNotice endpoint={c?.endpoints.read_write} isListEmpty={list.length === 0} />
      {address ? (
        <Group gap="sm">
          <Text size="sm">
            Your current address: <code>{address}</code>
          </Text>
          {admin && !list.some((e) => e.cidr === address) ? (
            <Button
              variant="default"
              size="compact-sm"
              onClick={() => setList([...list, { cidr: address, note: 'mine' }])}
            >
              Add
            </Button>
          ) : null}
          {list.length > 0 && !allows(list, address) ? (
            <Sentence tone="warn">This list does not allow your address to connect.</Sentence>
          ) : null}
        </Group>
      ) : null}
      <div className={classes.table}>
        <Table verticalSpacing={8} aria-label="Addresses that may connect">
          <Table.Thead>
            <Table.Tr>
              <Table.Th>Address or range</Table.Th>
              <Table.Th>Note</Table.Th>
              <Table.Th w={44}>
                <span className="ms-visually-hidden">Actions</span>
              </Table.Th>
            </Table.Tr>
          </Table.Thead>
          <Table.Tbody>
            {list.map((e) => (
              <Table.Tr key={e.cidr}>
                <Table.Td>
                  <code>{e.cidr}</code>{' '}
                  {changed.added.includes(e) ? (
                    <span className={classes.added}>not applied yet</span>
                  ) : null}
                </Table.Td>
                <Table.Td>{e.note}</Table.Td>
                <Table.Td>
                  {admin ? (
                    <ActionIcon
                      variant="subtle"
                      color="gray"
                      size={28}
                      aria-label={`Remove ${e.cidr}`}
                      onClick={() => remove(e.cidr)}
                    >
                      <IconTrash size={16} stroke={1.75} />
                    </ActionIcon>
                  ) : null}
                </Table.Td>
              </Table.Tr>
            ))}
            {list.length === 0 ? (
              <Table.Tr>
                <Table.Td colSpan={3}>
                  <Text c="dimmed">The allow-list is empty.</Text>
                </Table.Td>
              </Table.Tr>
            ) : null}
          </Table.Tbody>
        </Table>
      </div>
      {admin ? <AddEntry list={list} add={(entries) => setList([...list, ...entries])} /> : null}
      <Group gap="sm" justify="flex-end">
        {changeCount > 0 ? (
          <Button variant="default" onClick={() => setList(saved)}>
            Discard
          </Button>
        ) : null}
        <ActButton
          needs="admin"
          blocked={changeCount === 0 && 'No changes to apply.'}
          onClick={() => setReviewing(true)}
        >
          {changeCount === 0
            ? 'Review and apply'
            : `Review and apply (${count(changeCount, 'change')})`}
        </ActButton>
      </Group>
      <Text size="sm" c="dimmed">
        If Mainstay does not run as root, processes on the same machine can still connect directly
        to a node&apos;s port. They must still log in.
      </Text>
      {reviewing ? (
        <ApplyDialog
          project={project}
          cluster={cluster}
          list={list}
          changed={changed}
          tag={tag}
          address={address}
          local={c?.endpoints.read_write.local ?? false}
          onAdd={() => address && setList([...list, { cidr: address, note: 'mine' }])}
          onClose={() => setReviewing(false)}
          onApplied={markSaved}
          onStale={reload}
        />
      ) : null}
      {guard}
    </Stack>
  );
}

/** Says who can connect if the allow-list does not decide that: the endpoint has a local address, or the list is empty. */
function ReachNotice({
  endpoint,
  isListEmpty,
}: {
  endpoint?: Cluster['endpoints']['read_write'];
  isListEmpty: boolean;
}) {
  if (!endpoint || !(endpoint.local || isListEmpty)) return null;
  const at = `${endpoint.host}:${endpoint.port}`;
  return endpoint.local ? (
    <Sentence tone="idle" banner>
      Only this server can connect: {at} cannot be reached from other machines.
    </Sentence>
  ) : (
    <Sentence tone="bad" banner>
      Any IP address can connect. Anyone who can reach {at} can try to log in.
    </Sentence>
  );
}

function AddEntry({
  list,
  add,
}: {
  list: readonly AllowEntry[];
  add: (entries: AllowEntry[]) => void;
}) {
  const [cidr, setCidr] = useDraft('address-cidr', '');
  const [note, setNote] = useDraft('address-note', '');
  const [checked, setChecked] = useState(false);
  const fault = checked ? entryFault(cidr, list) : undefined;
  const submit = (event: FormEvent) => {
    event.preventDefault();
    setChecked(true);
    if (entryFault(cidr, list)) return;
    add(newAddresses(cidr, list).map((address) => ({ cidr: address, note: note.trim() })));
    setCidr('');
    setNote('');
    setChecked(false);
  };
  return (
    <form onSubmit={submit} noValidate>
      <Group gap="sm" align="flex-start">
        <TextInput
          label="Address or range"
          placeholder="203.0.113.0/24, 198.51.100.7"
          value={cidr}
          onChange={(e) => setCidr(e.currentTarget.value)}
          onBlur={() => setChecked(cidr !== '')}
          error={fault}
          w={290}
          autoComplete="off"
          spellCheck={false}
        />
        <TextInput
          label="Note"
          placeholder="office"
          value={note}
          onChange={(e) => setNote(e.currentTarget.value)}
          maxLength={100}
          w={200}
        />
        <Button type="submit" variant="default" mt={20}>
          Add
        </Button>
      </Group>
    </form>
  );
}
