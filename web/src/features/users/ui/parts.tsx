import type { ReactNode } from 'react';
import { Group, Stack, Text, Title } from '@mantine/core';
import { ActButton } from '~/shared/ui/RoleGate';

export function Part({
  title,
  action,
  onAction,
  children,
}: {
  title: string;
  action?: string;
  onAction?: () => void;
  children: ReactNode;
}) {
  return (
    <Stack gap="sm" component="section" aria-label={title}>
      <Group justify="space-between" gap="sm">
        <Title order={2} fz="1rem" fw={600}>
          {title}
        </Title>
        {action ? (
          <ActButton needs="admin" variant="default" onClick={onAction}>
            {action}
          </ActButton>
        ) : null}
      </Group>
      {children}
    </Stack>
  );
}

export const card = (name: string, detail: ReactNode) => (
  <>
    <strong>{name}</strong>
    <Text size="sm" c="dimmed">
      {detail}
    </Text>
  </>
);

export const nameOf = ({ name }: { name: string }) => name;
