import type { Cluster } from '~/api/schema';
import { sizeText } from '~/features/clusters/create';
import { asSentence } from '~/shared/lib/messages';
import { ActError } from '~/shared/ui/ErrorCard';
import { ActButton } from '~/shared/ui/RoleGate';
import { Sentence } from '~/shared/ui/Sentence';
import { Time } from '~/shared/ui/Time';
import { useCancelMaintenance } from '../queries';

/** The restart or resize that waits for its window. */
export function PlannedMaintenance({ project, cluster }: { project: string; cluster: Cluster }) {
  const cancel = useCancelMaintenance(project, cluster.name);
  if (!cluster.maintenance) return null;
  const { size, begins_at, problem } = cluster.maintenance;
  return (
    <section aria-label="Scheduled maintenance">
      <Sentence
        tone={problem ? 'warn' : 'idle'}
        banner
        action={
          <ActButton
            needs={size ? 'admin' : 'operator'}
            size="compact-md"
            variant="default"
            loading={cancel.isPending}
            onClick={() => cancel.mutate()}
          >
            Cancel {size ? 'resize' : 'restart'}
          </ActButton>
        }
      >
        {size ? `A resize to ${size.shared ? 'the whole machine' : sizeText(size)}` : 'A restart'}{' '}
        is scheduled for {begins_at ? <Time at={begins_at} /> : 'the next maintenance window'}.
        {problem ? ` It could not start in the last window. ${asSentence(problem)}` : null}
      </Sentence>
      <ActError error={cancel.error} />
    </section>
  );
}
