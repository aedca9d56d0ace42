import { Modal, Stack, Textarea } from '@mantine/core';
import type { CopyLimits } from '~/api/schema';
import { count } from '~/shared/lib/bytes';
import { Facts } from '~/shared/ui/Facts';

export function LimitsDialog({
  name,
  limits,
  onClose,
}: {
  name: string;
  limits: CopyLimits;
  onClose: () => void;
}) {
  return (
    <Modal
      opened
      onClose={onClose}
      title={`Limits of ${name}`}
      size={600}
      closeButtonProps={{ 'aria-label': 'Close' }}
    >
      <Stack>
        <Facts
          facts={[
            ['Cluster to copy', limits.cluster],
            ['Data to copy', limits.latest ? 'The present data' : 'The newest backup'],
            [
              'If no row is changed',
              limits.allow_no_changes ? 'The data is used' : 'The copy fails',
            ],
            ['Names begin with', limits.prefix],
            ['Plan', limits.plan ?? 'Any plan'],
            [
              'Copies expire within',
              limits.max_expires?.replace(/^(\d+)d$/, (_, days: string) =>
                count(Number(days), 'day'),
              ),
            ],
            ['Copies at a time', limits.max_copies],
          ]}
        />
        <Textarea
          label="Masking script"
          description="To change the script or a limit, create a new token."
          value={limits.script}
          readOnly
          autosize
          maxRows={12}
        />
      </Stack>
    </Modal>
  );
}
