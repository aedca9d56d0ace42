import { useQuery } from '@tanstack/react-query';
import { isProblem } from '~/api/problem';
import type { Cluster, Plan } from '~/api/schema';
import { useDraft } from '~/shared/lib/draft';
import { isSharded } from '~/shared/lib/nodes';
import { MAX_SHARDS, USUAL_SHARDS } from '~/shared/lib/shards';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { CountSelect } from '~/shared/ui/CountSelect';
import { ActError } from '~/shared/ui/ErrorCard';
import { Facts } from '~/shared/ui/Facts';
import { PlanText } from '~/shared/ui/PlanText';
import { Waiting } from '~/shared/ui/Skeletons';
import { Unknown } from '~/shared/ui/Time';
import { shardsAction } from '../model';
import { shardsPlanQuery, useSetShards } from '../queries';

/**
 * Changes the number of shards. To convert a cluster without shards, the user must type its name, because clients without cluster support
 * stop working.
 */
export function ShardsDialog({
  project,
  cluster: c,
  onClose,
}: {
  project: string;
  cluster: Cluster;
  onClose: () => void;
}) {
  const converts = !isSharded(c);
  const [shards, setShards] = useDraft(`shards-${c.name}`, c.shards?.length || USUAL_SHARDS);
  const { data, error, isPending, refetch } = useQuery(shardsPlanQuery(project, c.name, shards));
  const act = useSetShards(project, c.name);
  const typed = converts ? c.name : undefined;
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title={converts ? `Convert ${c.name} to shards` : `Change shards of ${c.name}`}
      action={shardsAction(c)}
      typed={typed}
      danger={converts}
      busy={act.isPending}
      error={act.error}
      blocked={error ? error.message : data ? undefined : 'Checking what will change…'}
      onConfirm={() =>
        act.mutate(
          { body: { shards, confirm: typed }, tag: data?.tag },
          { onSuccess: onClose, onError: (e) => void (isProblem(e, 412) && refetch()) },
        )
      }
    >
      <p style={{ margin: 0 }}>
        {c.name} is backed up first. Then slots move until all shards have equally many.
      </p>
      <CountSelect
        label="Shards"
        description={
          converts
            ? undefined
            : `Now: ${c.shards?.length}. The same number balances the slots, and finishes an interrupted move.`
        }
        min={1}
        max={MAX_SHARDS}
        value={shards}
        onChange={setShards}
      />
      {isPending ? (
        <Waiting />
      ) : data && !error ? (
        <Moves plan={data.plan} />
      ) : (
        <ActError error={error} />
      )}
    </ConfirmDialog>
  );
}

function Moves({ plan }: { plan: Plan }) {
  const [slots, keys] = ['slots_to_move', 'keys_to_move'].map((name) =>
    plan.numbers?.[name]?.toLocaleString('en'),
  );
  const unknown = <Unknown why="Unknown" />;
  return (
    <>
      <Facts
        facts={[
          ['Slots to move', slots ?? unknown],
          ['Keys to move', keys ? `about ${keys}` : unknown],
        ]}
      />
      <PlanText plan={plan} />
    </>
  );
}
