import { Text } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import type { PostponedRead, Storage } from '~/api/schema';
import { bytes, count } from '~/shared/lib/bytes';
import { Sentence } from '~/shared/ui/Sentence';
import { Time } from '~/shared/ui/Time';
import { readsText, trafficText } from '../model';
import { trafficQuery } from '../queries';

/** The traffic that a provider may bill, and the storage's read budget. */
export function Traffic({ project, storage }: { project: string; storage: Storage }) {
  const { data } = useQuery(trafficQuery(project, storage.name));
  const traffic = data?.traffic;
  const reads = data?.reads;
  return (
    <>
      {traffic ? (
        <Text size="sm">
          Traffic since <Time at={traffic.since} />: {trafficText(traffic)} Last 31 days:{' '}
          {bytes(traffic.month_sent_bytes)} sent, {bytes(traffic.month_received_bytes)} received.
        </Text>
      ) : null}
      {reads ? (
        <>
          <Text size="sm">
            Read budget:{' '}
            {typeof storage.read_budget === 'number'
              ? `${count(storage.read_budget, 'full read')} a month`
              : 'no limit'}
            . {readsText(reads)}
          </Text>
          <Postponed what="scrub" reads={reads.postponed_scrubs} />
          <Postponed what="restore test" reads={reads.postponed_restore_tests} />
        </>
      ) : null}
    </>
  );
}

const MOST_NAMES = 5;

function Postponed({ what, reads }: { what: string; reads: readonly PostponedRead[] }) {
  if (reads.length === 0) return null;
  const names =
    reads.length > MOST_NAMES
      ? count(reads.length, 'cluster')
      : reads.map((read) => read.cluster).join(', ');
  const first = reads.flatMap((read) => (read.until ? [read.until] : [])).toSorted()[0];
  return (
    <Sentence tone="idle">
      The read budget postpones the {what} of {names}.{' '}
      {first ? (
        <>
          Earliest start: <Time at={first} />.
        </>
      ) : (
        'Raise the budget to allow it.'
      )}
    </Sentence>
  );
}
