import type { ReactNode } from 'react';
import { MantineProvider } from '@mantine/core';
import { Notifications } from '@mantine/notifications';
import { QueryClientProvider } from '@tanstack/react-query';
import { createQueryClient } from '~/api/queryClient';
import { resolver } from './theme/resolver';
import { theme } from './theme/theme';

export const queryClient = createQueryClient();

export function Providers({ children }: { children: ReactNode }) {
  return (
    <QueryClientProvider client={queryClient}>
      <MantineProvider theme={theme} cssVariablesResolver={resolver} defaultColorScheme="auto">
        {children}
        <Notifications position="bottom-right" limit={3} autoClose={5000} />
        {/* `say` in `shared/lib/announce.ts` writes texts for screen readers into these two elements. */}
        <div id="ms-live-polite" role="status" aria-live="polite" className="ms-visually-hidden" />
        <div
          id="ms-live-assertive"
          role="alert"
          aria-live="assertive"
          className="ms-visually-hidden"
        />
      </MantineProvider>
    </QueryClientProvider>
  );
}
