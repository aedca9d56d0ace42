import { useState } from 'react';
import { Card, Stack } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import type { Cluster, Group, GroupBackup } from '~/api/schema';
import { clustersQuery } from '~/features/clusters';
import { GroupSchedules } from '~/features/schedules';
import { useMay } from '~/shared/lib/role';
import { RowMenu, type MenuItem } from '~/shared/ui/DataTable';
import { Loaded } from '~/shared/ui/Loaded';
import { ActButton } from '~/shared/ui/RoleGate';
import { Sentence } from '~/shared/ui/Sentence';
import { Time } from '~/shared/ui/Time';
import { deletedMembersText, flawOf, newestWhole } from '../model';
import { useGroupBackups } from '../queries';
import { GroupBackups } from './GroupBackups';
import { BackUpGroupDialog, DeleteGroupDialog, MembersDialog } from './GroupDialogs';
import { GroupLanes } from './GroupLanes';
import { RestoreGroupDialog } from './RestoreGroupDialog';
import classes from './Groups.module.css';

type OpenDialog =
  { what: 'backup' | 'delete' | 'members' } | { what: 'restore'; backup: GroupBackup };

interface Props {
  project: string;
  group: Group;
  /** The open schedule dialog: a name, or `+` for a new one. */
  schedule?: string;
  onSchedule: (name: string | undefined) => void;
}

/** The card of a group: its latest restore point, a time line of backups for each member, its schedules and its actions. */
export function GroupCard({ project, group: g, schedule, onSchedule }: Props) {
  const query = useGroupBackups(project, g);
  const { data: clusters } = useQuery(clustersQuery(project));
  const [dialog, setDialog] = useState<OpenDialog>();
  const admin = useMay('admin');
  const members = (clusters?.items ?? []).filter((c) => g.members.includes(c.name));
  const backups = query.data?.items ?? [];
  const newest = newestWhole(backups) ?? (g.last_backup?.restorable ? g.last_backup : undefined);
  const flaw = newest && flawOf(newest);
  const deletedMembers = deletedMembersText(g);
  const close = () => setDialog(undefined);
  const items: MenuItem[] = [
    { label: 'Edit members…', onClick: () => setDialog({ what: 'members' }) },
    {
      label: 'Delete group…',
      danger: true,
      divided: true,
      onClick: () => setDialog({ what: 'delete' }),
    },
  ];
  return (
    <Card withBorder padding="md" radius="md" component="section" aria-label={`Group ${g.name}`}>
      <Stack gap="sm">
        <div className={classes.head}>
          <h2 className={classes.title}>
            {g.name}
            <span className={classes.sub}>{runningText(g, members)}</span>
          </h2>
          <ActButton
            needs="operator"
            variant="default"
            size="compact-sm"
            onClick={() => setDialog({ what: 'backup' })}
            aria-label={`Back up group now, ${g.name}`}
          >
            Back up group now
          </ActButton>
          <ActButton
            needs="operator"
            variant="default"
            size="compact-sm"
            blocked={!newest && 'No complete group backup yet.'}
            onClick={() => newest && setDialog({ what: 'restore', backup: newest })}
            aria-label={`Restore group…, ${g.name}`}
          >
            Restore group…
          </ActButton>
          {admin ? <RowMenu name={g.name} items={() => items} /> : null}
        </div>
        {deletedMembers ? <Sentence tone="bad">{deletedMembers}</Sentence> : null}
        {newest ? (
          <Sentence tone={flaw ? 'warn' : 'good'}>
            The latest restore point of the group is <Time at={newest.created_at} />
            {flaw ? `, but ${flaw}.` : ': the backups of all members are complete and verified.'}
          </Sentence>
        ) : query.data ? (
          <Sentence tone="bad">No complete group backup yet.</Sentence>
        ) : null}
        <Loaded query={query} things="the group’s backups">
          {() => (
            <>
              <GroupLanes group={g} members={members} backups={backups} />
              {backups.length > 0 ? (
                <GroupBackups
                  group={g}
                  backups={backups}
                  onRestore={(backup) => setDialog({ what: 'restore', backup })}
                />
              ) : null}
            </>
          )}
        </Loaded>
        <GroupSchedules project={project} group={g} opened={schedule} onOpen={onSchedule} />
      </Stack>
      {dialog?.what === 'backup' ? (
        <BackUpGroupDialog project={project} group={g} onClose={close} />
      ) : null}
      {dialog?.what === 'members' ? (
        <MembersDialog project={project} group={g} onClose={close} />
      ) : null}
      {dialog?.what === 'delete' ? (
        <DeleteGroupDialog project={project} group={g} onClose={close} />
      ) : null}
      {dialog?.what === 'restore' ? (
        <RestoreGroupDialog project={project} group={g} backup={dialog.backup} onClose={close} />
      ) : null}
    </Card>
  );
}

function runningText(g: Group, members: readonly Cluster[]): string {
  const running = members.filter((c) => c.status === 'running').length;
  return `${running} of ${g.size} running`;
}
