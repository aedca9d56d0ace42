import { useEffect, useState, type ReactNode } from 'react';
import { Skeleton, Stack, Text } from '@mantine/core';

/** The placeholder while something loads. It stays hidden for 200 ms, so that a quick load does not flash, and adds a note after 5 s. */
export function Waiting({ children }: { children?: ReactNode }) {
  const [phase, setPhase] = useState<'quick' | 'shown' | 'slow'>('quick');
  useEffect(() => {
    const shown = setTimeout(() => setPhase('shown'), 200);
    const slow = setTimeout(() => setPhase('slow'), 5000);
    return () => {
      clearTimeout(shown);
      clearTimeout(slow);
    };
  }, []);
  if (phase === 'quick') return <div aria-busy="true" hidden />;
  return (
    <div aria-busy="true">
      {children ?? <RowsSkeleton />}
      {phase === 'slow' ? (
        <Text c="dimmed" mt="sm" role="status">
          Still loading. The server is responding slowly.
        </Text>
      ) : null}
    </div>
  );
}

export function RowsSkeleton({ rows = 6, height = 40 }: { rows?: number; height?: number }) {
  return (
    <Stack gap={1} aria-label="Loading" role="img">
      {Array.from({ length: rows }, (_, n) => (
        <Skeleton key={n} height={height} radius="sm" />
      ))}
    </Stack>
  );
}

export function CardsSkeleton({ cards = 4 }: { cards?: number }) {
  return (
    <div
      style={{
        display: 'grid',
        gap: 16,
        gridTemplateColumns: 'repeat(auto-fit, minmax(min(420px, 100%), 1fr))',
      }}
      aria-label="Loading"
      role="img"
    >
      {Array.from({ length: cards }, (_, n) => (
        <Skeleton key={n} height={160} radius="md" />
      ))}
    </div>
  );
}
