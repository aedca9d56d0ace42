import type { HostFailover } from '~/api/schema';
import { Sentence } from '~/shared/ui/Sentence';
import { hostFailoverLook } from '../failover';

export function HostFailoverLine({ failover }: { failover: HostFailover }) {
  const { tone, word, text } = hostFailoverLook(failover);
  return (
    <Sentence tone={tone}>
      <strong>Failover between hosts: {word}.</strong> {text}
    </Sentence>
  );
}
