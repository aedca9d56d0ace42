import type { ReactNode } from 'react';
import { Stack, Text } from '@mantine/core';

/** The fields of a form that most people leave as they are. `about` says what is among them. A dialog opens it to show an error. */
export function Advanced({ about, children }: { about?: string; children: ReactNode }) {
  return (
    <details>
      <summary style={{ cursor: 'pointer', padding: '4px 0' }}>
        <strong>Advanced</strong>
        {about ? (
          <Text span inherit c="dimmed">
            : {about}
          </Text>
        ) : null}
      </summary>
      <Stack gap="md" mt="sm">
        {children}
      </Stack>
    </details>
  );
}
