import { useEffect, useState } from 'react';
import { Button, Group, Text } from '@mantine/core';
import { IconEye, IconEyeOff } from '@tabler/icons-react';
import { CopyField } from './CopyField';
import { ActButton } from './RoleGate';

interface Props {
  /** Names the secret in the labels, such as "password". */
  what: string;
  /** Fetches the secret. The server records that in the audit log. */
  load: () => Promise<string>;
  /** Gets the secret when it is revealed, and `undefined` when it is hidden again. */
  onShown?: (value: string | undefined) => void;
}

const SHOWN_MS = 60_000;

/** A button that loads and reveals a secret, and hides it again after a minute. The secret is not cached. */
export function Secret({ what, load, onShown }: Props) {
  const [value, setValue] = useState<string>();
  const [busy, setBusy] = useState(false);
  const [failed, setFailed] = useState<string>();
  const change = (to: string | undefined) => {
    setValue(to);
    onShown?.(to);
  };
  useEffect(() => {
    if (value === undefined) return;
    const timer = setTimeout(() => {
      setValue(undefined);
      onShown?.(undefined);
    }, SHOWN_MS);
    return () => clearTimeout(timer);
  }, [value, onShown]);
  const show = async () => {
    setBusy(true);
    setFailed(undefined);
    try {
      change(await load());
    } catch (error) {
      setFailed(error instanceof Error ? error.message : 'Could not load the value.');
    } finally {
      setBusy(false);
    }
  };
  if (value === undefined) {
    return (
      <Group gap="sm">
        <ActButton
          variant="default"
          loading={busy}
          leftSection={<IconEye size={16} stroke={1.75} />}
          onClick={() => void show()}
        >
          Show {what}
        </ActButton>
        {failed ? (
          <Text size="sm" c="var(--ms-bad-text-ink)" role="alert">
            {failed}
          </Text>
        ) : null}
      </Group>
    );
  }
  return (
    <div>
      <Group gap="sm" wrap="nowrap" align="center">
        <div style={{ flex: 1, minWidth: 0 }}>
          <CopyField value={value} what={what} />
        </div>
        <Button
          variant="default"
          leftSection={<IconEyeOff size={16} stroke={1.75} />}
          onClick={() => change(undefined)}
        >
          Hide {what}
        </Button>
      </Group>
      <Text size="xs" c="dimmed" mt={4}>
        Viewing it is logged. It is hidden again after one minute.
      </Text>
    </div>
  );
}
