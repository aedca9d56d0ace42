import { useEffect, useState } from 'react';
import { Button, Group, Text } from '@mantine/core';
import { IconEye, IconEyeOff } from '@tabler/icons-react';
import { useQuery, type QueryKey, type UseQueryOptions } from '@tanstack/react-query';
import { CopyField } from './CopyField';
import { ActButton } from './RoleGate';

const SHOWN_MS = 60_000;

interface Controls {
  isLoading: boolean;
  error: Error | null;
  show: () => void;
  hide: () => void;
}

/** Reads a secret once the user asks for it, and hides it again after a minute. Its query must have a `gcTime` of 0. */
export function useSecret<T, Key extends QueryKey>(
  options: UseQueryOptions<T, Error, T, Key>,
): Controls & { data?: T } {
  const [isShown, setShown] = useState(false);
  // Under another key, the query has no observer left, and leaves the cache.
  const query = useQuery(
    isShown ? options : { ...options, queryKey: HIDDEN as Key, enabled: false },
  );
  const { data, error, isSuccess } = query;
  useEffect(() => {
    if (!isSuccess) return;
    const timer = setTimeout(() => setShown(false), SHOWN_MS);
    return () => clearTimeout(timer);
  }, [isSuccess]);
  return {
    // A secret that could not be read again may have changed.
    data: isSuccess ? data : undefined,
    isLoading: query.isFetching,
    error,
    show: () => (isShown ? void query.refetch() : setShown(true)),
    hide: () => setShown(false),
  };
}

const HIDDEN: QueryKey = ['hidden secret'];

interface Props {
  /** Names the secret in the labels, such as "password". */
  what: string;
  /** The secret, while it is revealed. */
  value: string | undefined;
  controls: Controls;
}

/** A button that reveals a secret, or the secret with a button that hides it. */
export function Secret({ what, value, controls: { isLoading, error, show, hide } }: Props) {
  if (value === undefined) {
    return (
      <Group gap="sm">
        <ActButton
          variant="default"
          loading={isLoading}
          leftSection={<IconEye size={16} stroke={1.75} />}
          onClick={show}
        >
          Show {what}
        </ActButton>
        {error ? (
          <Text size="sm" c="var(--ms-bad-text-ink)" role="alert">
            {error.message}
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
          onClick={hide}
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
