import type { Cluster } from '~/api/schema';
import { Message } from '~/shared/ui/Message';
import { Sentence } from '~/shared/ui/Sentence';
import { hostLossLook } from '../failover';

export function HostFailoverLine({ cluster }: { cluster: Cluster }) {
  const { tone, word, text, actions } = hostLossLook(cluster);
  return (
    <Sentence tone={tone}>
      <strong>Survives the loss of a host: {word}.</strong>{' '}
      <Message text={text} actions={actions} cluster={cluster.name} />
    </Sentence>
  );
}
