import type { PublicCertificate } from '~/api/schema';
import type { Tone } from '~/shared/lib/statuses';

/** Good only if a valid certificate is in use and the last order did not fail. */
export function certificateTone({
  valid,
  failure,
}: Pick<PublicCertificate, 'valid' | 'failure'>): Tone {
  if (failure) return valid ? 'warn' : 'bad';
  return valid ? 'good' : 'busy';
}
