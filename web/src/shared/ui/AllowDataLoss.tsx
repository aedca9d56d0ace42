import { useEffect, useSyncExternalStore } from 'react';
import { Checkbox } from '@mantine/core';
import { useQueryClient } from '@tanstack/react-query';
import { allowLoss, forgetLossRefusal, lossRefusal, subscribeLossRefusal } from '~/api/dataLoss';
import { ALLOW_DATA_LOSS } from '~/shared/lib/actions';

/** Appears in a dialog whose request was refused because it would lose data. The consent ends with the dialog. */
export function AllowDataLoss() {
  const refusal = useSyncExternalStore(subscribeLossRefusal, lossRefusal);
  useEffect(() => {
    return forgetLossRefusal;
  }, []);
  return refusal ? <Consent allowed={refusal.allowed} /> : null;
}

function Consent({ allowed }: { allowed: boolean }) {
  const client = useQueryClient();
  const change = (checked: boolean) => {
    allowLoss(checked);
    // The dialog's plan is a dry run of the same request.
    void client.invalidateQueries({ predicate: ({ queryKey }) => queryKey[1] === 'planned' });
  };
  return (
    <Checkbox
      color="danger"
      label={ALLOW_DATA_LOSS}
      checked={allowed}
      onChange={(event) => change(event.currentTarget.checked)}
    />
  );
}
