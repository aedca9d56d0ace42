import type { Cluster } from '~/api/schema';
import type { Tone } from '~/shared/lib/statuses';
import { count } from '~/shared/lib/bytes';

/** Puts the server's judgement of who can connect into words. */
export function describeAccess(cluster: Cluster): { tone: Tone; text: string } {
  switch (cluster.access) {
    case 'allow_list': {
      const listed = count(cluster.allow_list.length, 'address or range', 'addresses or ranges');
      if (cluster.endpoints.read_write.local)
        return { tone: 'idle', text: `Only this server can connect, from ${listed}` };
      return { tone: 'good', text: `Only ${listed} can connect` };
    }
    case 'local':
      return { tone: 'idle', text: 'Only this server can connect' };
    case 'open':
      return { tone: 'bad', text: 'Any IP address can connect' };
    default:
      return { tone: 'unknown', text: 'It is not known who can connect' };
  }
}
