import { useQuery } from '@tanstack/react-query';
import type { Threshold } from '~/api/schema';
import { bytesOf, minutesOf, percentOf, secondsOf } from '~/shared/lib/amounts';
import { engineBytes } from '~/shared/lib/bytes';
import { daysOf } from '~/shared/lib/days';
import { useDraft } from '~/shared/lib/draft';
import { AmountInput } from '~/shared/ui/AmountInput';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { errorAt } from '~/shared/ui/FieldError';
import { thresholdsQuery, usePatchThresholds } from '../queries';

/** The name of a threshold ends with its unit. */
const readers: Record<string, (text: string) => number | string> = {
  bytes: bytesOf,
  seconds: secondsOf,
  minutes: minutesOf,
  days: daysOf,
};

const readerOf = (t: Threshold) => readers[t.name.split('_').at(-1) ?? ''] ?? percentOf;

/** Formats a size with a unit, or as plain bytes if the unit would round it. */
const sizeText = (size: number) =>
  bytesOf(engineBytes(size)) === size ? engineBytes(size) : String(size);

/** Edits the thresholds at which the project gets alerts. An empty field resets its threshold to the default. */
export function ThresholdsDialog({ project, onClose }: { project: string; onClose: () => void }) {
  const { data } = useQuery(thresholdsQuery(project));
  const [changes, setChanges] = useDraft<Record<string, number | string>>('thresholds', {});
  const patch = usePatchThresholds(project);
  const shown = (t: Threshold) => changes[t.name] ?? t.value;
  const faultOf = (t: Threshold) => {
    const value = shown(t);
    const fits =
      typeof value === 'number'
        ? Number.isInteger(value) && value >= t.least && value <= t.most
        : value === '';
    return fits ? undefined : `Use a whole number from ${t.least} to ${t.most}.`;
  };
  const body = Object.fromEntries(
    Object.entries(changes).map(([name, value]) => [name, value === '' ? null : Number(value)]),
  );
  const blocked = data?.thresholds.map(faultOf).find(Boolean);
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title="Alert thresholds"
      action="Apply"
      busy={patch.isPending}
      error={patch.error}
      blocked={blocked}
      focus="action"
      onConfirm={() => patch.mutate(body, { onSuccess: onClose })}
    >
      {data?.thresholds.map((t) => (
        <AmountInput
          key={t.name}
          label={t.meaning}
          description={t.from === 'default' ? 'Default' : undefined}
          read={readerOf(t)}
          format={t.name.endsWith('_bytes') ? sizeText : undefined}
          value={shown(t)}
          error={faultOf(t) ?? errorAt(patch.error, t.name, `thresholds.${t.name}`)}
          onChange={(value) => setChanges((before) => ({ ...before, [t.name]: value }))}
        />
      ))}
    </ConfirmDialog>
  );
}
