import { useState } from 'react';
import { Link } from '@tanstack/react-router';
import { newIdempotencyKey } from '~/api/client';
import type { Host, HostMove } from '~/api/schema';
import { title } from '~/features/operations';
import { count } from '~/shared/lib/bytes';
import { withActions } from '~/shared/lib/messages';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { Message } from '~/shared/ui/Message';
import { Sentence } from '~/shared/ui/Sentence';
import { useDrainHost } from '../queries';
import { useProjectName } from './useProjectName';
import classes from './Hosts.module.css';

/** Confirms moving all nodes off a host, and then lists the moves that were started and those that were refused. */
export function DrainHostDialog({
  project,
  host: h,
  onClose,
}: {
  project: string;
  host: Host;
  onClose: () => void;
}) {
  const [key] = useState(newIdempotencyKey);
  const act = useDrainHost(project, h.id);
  if (act.data) {
    const { moves, refused, refused_messages: messages } = act.data;
    return (
      <ConfirmDialog
        key="result"
        opened
        onClose={onClose}
        title={`Drain ${h.name}`}
        action="Done"
        onConfirm={onClose}
        result
      >
        <p style={{ margin: 0 }}>
          Host {h.name} gets no new nodes.
          {moves.length > 0 ? ` ${count(moves.length, 'operation')} started:` : ''}
        </p>
        <Moves moves={moves} />
        {withActions(refused, messages).map((why) => (
          <Sentence key={why.text} tone="warn" banner>
            <Message text={`Not moved: ${why.text}`} actions={why.actions} />
          </Sentence>
        ))}
      </ConfirmDialog>
    );
  }
  const primaries = h.nodes.filter((n) => n.role === 'primary').map((n) => n.name);
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title={`Drain ${h.name}`}
      action={`Drain ${h.name}`}
      busy={act.isPending}
      error={act.error}
      onConfirm={() => act.mutate(key)}
    >
      <p style={{ margin: 0 }}>
        Host {h.name} gets no new nodes.{' '}
        {h.node_count === 0
          ? 'It has no nodes to move.'
          : `Mainstay moves ${count(h.node_count, 'node')} to other hosts: each is replaced by a new node with a copy of the data.`}
      </p>
      {primaries.length > 0 ? (
        <Sentence tone="warn">
          Open connections are closed when a primary moves: {primaries.join(', ')}.
        </Sentence>
      ) : null}
    </ConfirmDialog>
  );
}

export function Moves({ moves }: { moves: readonly HostMove[] }) {
  if (moves.length === 0) return null;
  return (
    <ul className={classes.list}>
      {moves.map((move) => (
        <Move key={move.operation.id} move={move} />
      ))}
    </ul>
  );
}

function Move({ move }: { move: HostMove }) {
  const project = useProjectName(move.project) ?? move.project;
  return (
    <li>
      <Link
        to="/p/$project/operations"
        params={{ project }}
        search={{ op: move.operation.id, show: 'all' }}
      >
        {title(move.operation)}
      </Link>
    </li>
  );
}
