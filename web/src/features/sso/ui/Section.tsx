import type { ReactNode } from 'react';
import { Card, Stack, Title } from '@mantine/core';

export function Section({ title, children }: { title: string; children: ReactNode }) {
  return (
    <Card withBorder padding="md" radius="md" component="section" aria-label={title}>
      <Stack gap="md">
        <Title order={2} fz="1rem" fw={600}>
          {title}
        </Title>
        {children}
      </Stack>
    </Card>
  );
}
