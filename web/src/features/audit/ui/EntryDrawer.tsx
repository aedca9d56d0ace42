import { Stack } from '@mantine/core';
import { Link } from '@tanstack/react-router';
import { valueName } from '~/api/enums';
import type { AuditEntry } from '~/api/schema';
import { actorName } from '~/shared/lib/actor';
import { localTimes } from '~/shared/lib/messages';
import { CopyField } from '~/shared/ui/CopyField';
import { Drawer } from '~/shared/ui/Drawer';
import { Facts } from '~/shared/ui/Facts';
import { Sentence } from '~/shared/ui/Sentence';
import { Badge } from '~/shared/ui/StatusBadge';
import { Time, Unknown } from '~/shared/ui/Time';
import { entryTitle, objectKindTitle, pieces, resultLook } from '../model';
import classes from './Audit.module.css';

/** The headings for the parts of an entry's detail. */
const names: Record<string, string> = {
  asked: 'Request',
  made: 'Created',
  before: 'Before',
  after: 'After',
  operation: 'Operation',
};

/** Shows all details of the audit entry with the ID `wanted`. `entry` is undefined if that entry is not among the loaded ones. */
export function EntryDrawer({
  project,
  entry,
  wanted,
  onClose,
}: {
  project: string;
  entry?: AuditEntry;
  wanted?: string;
  onClose: () => void;
}) {
  return (
    <Drawer
      opened={wanted !== undefined}
      onClose={onClose}
      title={entry ? entryTitle(entry) : 'Audit entry'}
      wide
    >
      {entry ? (
        <Inside project={project} entry={entry} />
      ) : (
        <Sentence tone="warn">
          This entry is not in the current list. Change the filters to see it.
        </Sentence>
      )}
    </Drawer>
  );
}

function Inside({ project, entry: e }: { project: string; entry: AuditEntry }) {
  const look = resultLook(e.result);
  return (
    <Stack gap="lg">
      <Facts
        facts={[
          ['Time', <Time key="w" at={e.at} />],
          ['Result', <Badge key="r" look={look} />],
          [
            'User',
            <span key="u" title={e.actor_id ?? undefined}>
              {actorName(e.actor)}
            </span>,
          ],
          ['Project', e.project_name ?? 'None'],
          ['Source', e.from ?? <Unknown key="f" why="Not recorded" />],
          [
            'Object',
            e.object_name
              ? `${localTimes(e.object_name)} (${objectKindTitle(e.object_kind)})`
              : objectKindTitle(e.object_kind),
          ],
          [
            'Action',
            <span key="a" title={e.action}>
              {entryTitle(e)}
            </span>,
          ],
        ]}
      />
      {pieces(e).map((piece) => (
        <section key={piece.name} aria-label={names[piece.name] ?? 'Detail'}>
          {piece.name === 'message' ? (
            <Sentence tone={e.result === 'done' ? 'idle' : look.tone} banner>
              {piece.text}
            </Sentence>
          ) : (
            <>
              <h3 className={classes.head}>{names[piece.name] ?? valueName(piece.name)}</h3>
              {piece.name === 'operation' ? (
                <Link
                  to="/p/$project/operations"
                  params={{ project: e.project_name ?? project }}
                  search={{ op: piece.text, show: 'all' }}
                >
                  View operation
                </Link>
              ) : (
                <pre className={classes.json}>{piece.text}</pre>
              )}
            </>
          )}
        </section>
      ))}
      <div>
        <h3 className={classes.head}>Entry ID</h3>
        <CopyField value={e.id} what="the entry ID" />
      </div>
    </Stack>
  );
}
