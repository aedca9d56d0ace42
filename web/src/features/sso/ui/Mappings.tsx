import { useState } from 'react';
import { Group, NativeSelect, Text, TextInput } from '@mantine/core';
import type { Role, SsoMapping } from '~/api/schema';
import { useDraft } from '~/shared/lib/draft';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { DataTable, type Column } from '~/shared/ui/DataTable';
import { errorAt } from '~/shared/ui/FieldError';
import { ActButton } from '~/shared/ui/RoleGate';
import { useMapGroup, useUnmapGroup } from '../queries';
import { Section } from './Section';

type Grant = Role | 'administrator';

const grants: readonly Grant[] = ['viewer', 'operator', 'admin', 'owner', 'administrator'];

const rights = (m: SsoMapping) => (m.administrator ? 'administrator' : `${m.role} in ${m.project}`);

const columns: Column<SsoMapping>[] = [
  { id: 'group', head: 'Group', cell: (m) => m.group },
  { id: 'project', head: 'Project', cell: (m) => m.project ?? 'All projects' },
  { id: 'role', head: 'Role', cell: (m) => m.role ?? 'administrator' },
];

/** Lists and edits which group of the identity provider gets which role in which project. */
export function Mappings({ mappings, projects }: { mappings: SsoMapping[]; projects: string[] }) {
  const [adding, setAdding] = useState(false);
  const [removing, setRemoving] = useState<SsoMapping>();
  return (
    <Section title="Groups and roles">
      {mappings.length === 0 ? (
        <Text>
          No group has a role yet. A person needs a mapped group or an invitation to sign in.
        </Text>
      ) : (
        <DataTable
          caption="Mappings of groups"
          table="sso-mappings"
          rows={mappings}
          columns={columns}
          id={(m) => `${m.project ?? ''}:${m.group}`}
          name={(m) => m.group}
          menu={(m) => [{ label: 'Remove…', danger: true, onClick: () => setRemoving(m) }]}
          card={(m) => <Text>{`${m.group}: ${rights(m)}`}</Text>}
        />
      )}
      <Group>
        <ActButton variant="default" onClick={() => setAdding(true)}>
          Map group
        </ActButton>
      </Group>
      {adding ? <MapDialog projects={projects} onClose={() => setAdding(false)} /> : null}
      {removing ? <UnmapDialog mapping={removing} onClose={() => setRemoving(undefined)} /> : null}
    </Section>
  );
}

function MapDialog({ projects, onClose }: { projects: string[]; onClose: () => void }) {
  const [group, setGroup] = useDraft('mapping-group', '');
  const [grant, setGrant] = useDraft<Grant>('mapping-grant', 'viewer');
  const [project, setProject] = useDraft('mapping-project', projects[0] ?? 'default');
  const act = useMapGroup();
  const save = () =>
    act.mutate(
      grant === 'administrator'
        ? { group, administrator: true }
        : { group, project, role: grant, administrator: false },
      { onSuccess: onClose },
    );
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title="Map a group"
      action="Map group"
      busy={act.isPending}
      error={act.error}
      onConfirm={save}
    >
      <TextInput
        label="Group"
        description="As the provider sends it; dba also matches /dba"
        value={group}
        error={errorAt(act.error, 'group')}
        onChange={(e) => setGroup(e.currentTarget.value)}
        required
        withAsterisk={false}
        autoComplete="off"
        data-autofocus
      />
      <NativeSelect
        label="Role"
        description="An administrator has all rights in all projects"
        data={[...grants]}
        value={grant}
        onChange={(e) => setGrant(e.currentTarget.value as Grant)}
      />
      {grant === 'administrator' ? null : (
        <NativeSelect
          label="Project"
          data={projects}
          value={project}
          onChange={(e) => setProject(e.currentTarget.value)}
        />
      )}
    </ConfirmDialog>
  );
}

function UnmapDialog({ mapping, onClose }: { mapping: SsoMapping; onClose: () => void }) {
  const act = useUnmapGroup();
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title={`Remove the mapping of ${mapping.group}`}
      action="Remove mapping"
      danger
      busy={act.isPending}
      error={act.error}
      onConfirm={() => act.mutate(mapping, { onSuccess: onClose })}
    >
      <Text>
        The group {mapping.group} will no longer make its members {rights(mapping)}. This applies
        immediately, also to their API tokens.
      </Text>
    </ConfirmDialog>
  );
}
