import type { Cluster } from '~/api/schema';
import { Sentence } from '~/shared/ui/Sentence';
import { hostLossLook } from '../failover';

export function HostFailoverLine({ cluster }: { cluster: Cluster }) {
  const { tone, word, text } = hostLossLook(cluster);
  return (
    <Sentence tone={tone}>
      <strong>Survives the loss of a host: {word}.</strong> {text}
    </Sentence>
  );
}
