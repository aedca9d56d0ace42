import type { Tone } from '~/shared/lib/statuses';
import { count } from '~/shared/lib/bytes';

/** An address that only programs on the same machine can connect to. */
export const isLocal = (host: string): boolean =>
  host === 'localhost' || host === '::1' || /^127(\.\d{1,3}){3}$/.test(host);

/** Who can connect: by the address that is listened on, and by the list. */
export function reachOf(
  host: string,
  list: readonly { cidr: string }[],
): { tone: Tone; text: string } {
  const admitsAll =
    list.length === 0 ||
    list.some(({ cidr }) => cidr === '0.0.0.0/0' || (cidr === '::/0' && host.includes(':')));
  if (!admitsAll)
    return {
      tone: 'good',
      text: `Only ${count(list.length, 'address or range', 'addresses or ranges')} can connect`,
    };
  return isLocal(host)
    ? { tone: 'idle', text: 'Only this server can connect' }
    : { tone: 'bad', text: 'Any IP address can connect' };
}
