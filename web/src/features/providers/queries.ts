import { useEffect } from 'react';
import { queryOptions, useMutation, useQuery, useQueryClient } from '@tanstack/react-query';
import { api, readBody, readResult, readWithWarning } from '~/api/client';
import { keys } from '~/api/keys';
import { allPages } from '~/api/pages';
import { isProblem } from '~/api/problem';
import type { AddProvider, ChangeProvider, Machine, Operation, Plan, Provider } from '~/api/schema';
import { trackOperation } from '~/features/operations';
import { useStanding } from '~/shared/lib/role';
import { rentedOf, type MachineDraft, type Rented } from './model';

/** Takes the project's place in query keys, so that reloading a project does not call the providers' rate-limited APIs. */
const SHARED = '*';
/** Options for queries that make the server call a provider's API. */
const RATE_LIMITED = { staleTime: 300_000, retry: false, refetchOnWindowFocus: false } as const;

export const providersQuery = (project: string) =>
  queryOptions({
    queryKey: keys.list(SHARED, 'providers'),
    queryFn: () =>
      allPages((paging) =>
        readBody(api.GET('/api/v1/providers', { params: { query: { project, ...paging } } })),
      ),
    staleTime: 5000,
  });

/** Returns the providers, or `undefined` while they load. A user who is not an administrator gets an empty list. */
export function useProviders(project: string): readonly Provider[] | undefined {
  const { administrator } = useStanding();
  const { data } = useQuery({ ...providersQuery(project), enabled: administrator });
  return administrator ? data : [];
}

export const regionsQuery = (project: string, id = '') =>
  queryOptions({
    queryKey: keys.list(SHARED, 'regions', { id }),
    queryFn: () =>
      allPages((paging) =>
        readBody(
          api.GET('/api/v1/providers/{id}/regions', {
            params: { path: { id }, query: { project, ...paging } },
          }),
        ),
      ),
    enabled: id !== '',
    ...RATE_LIMITED,
  });

export const machinePlansQuery = (project: string, id = '', region = '') =>
  queryOptions({
    queryKey: keys.list(SHARED, 'plans', { id, region }),
    queryFn: () =>
      allPages((paging) =>
        readBody(
          api.GET('/api/v1/providers/{id}/plans', {
            params: { path: { id }, query: { project, region, ...paging } },
          }),
        ),
      ),
    enabled: id !== '' && region !== '',
    ...RATE_LIMITED,
  });

/** Looks up the plan of a draft. If there is only one provider, it is chosen. Returns `undefined` without a draft or without providers. */
export function useRented(project: string, draft?: MachineDraft): Rented | undefined {
  const providers = useProviders(project);
  const provider =
    draft &&
    (
      providers?.find((p) => p.name === draft.provider) ??
      (providers?.length === 1 ? providers[0] : undefined)
    )?.name;
  const plans = useQuery(machinePlansQuery(project, provider, draft?.region)).data;
  return draft && providers?.length !== 0 ? rentedOf({ ...draft, provider }, plans) : undefined;
}

/** Reloads the plans when a request was refused because they are outdated. */
export function useFreshPrices(error: unknown) {
  const client = useQueryClient();
  useEffect(() => {
    if (isProblem(error) && ['price_changed', 'sold_out'].includes(error.code))
      void client.invalidateQueries({ queryKey: keys.all(SHARED, 'plans') });
  }, [client, error]);
}

/** All rented machines, with the first warning that the server sent with a page. */
export const machinesQuery = (project: string) =>
  queryOptions({
    queryKey: keys.list(SHARED, 'machines'),
    queryFn: async () => {
      let warning: string | undefined;
      const items = await allPages(async (paging) => {
        const page = await readWithWarning(
          api.GET('/api/v1/machines', { params: { query: { project, ...paging } } }),
        );
        warning ??= page.warning;
        return page.data;
      });
      return { items, warning };
    },
    ...RATE_LIMITED,
    staleTime: 60_000,
    refetchInterval: 60_000,
  });

export function useReloadProviders() {
  const client = useQueryClient();
  return () => void client.invalidateQueries({ queryKey: [SHARED] });
}

export function useAddProvider(project: string) {
  return useMutation({
    mutationFn: ({ key, body }: { key: string; body: AddProvider }) =>
      readResult(
        api.POST('/api/v1/providers', {
          params: { query: { project }, header: { 'Idempotency-Key': key } },
          body,
        }),
      ),
    onSuccess: useReloadProviders(),
    gcTime: 0,
  });
}

export function useChangeProvider(project: string, id: string) {
  return useMutation({
    mutationFn: (body: ChangeProvider) =>
      readResult(
        api.PATCH('/api/v1/providers/{id}', { params: { path: { id }, query: { project } }, body }),
      ),
    onSuccess: useReloadProviders(),
    gcTime: 0,
  });
}

export function useRemoveProvider(project: string, { id, name }: Provider) {
  return useMutation({
    mutationFn: (keep: boolean) =>
      readBody(
        api.DELETE('/api/v1/providers/{id}', {
          params: { path: { id }, query: { project } },
          body: { confirm: name, keep_machines: keep },
        }),
      ),
    onSuccess: useReloadProviders(),
  });
}

export function useCheckProvider(project: string, id: string) {
  return useMutation({
    mutationFn: () =>
      readResult(
        api.POST('/api/v1/providers/{id}/check', { params: { path: { id }, query: { project } } }),
      ),
  });
}

export const destroyPlanQuery = (project: string, id: string) =>
  queryOptions({
    queryKey: keys.plan(SHARED, 'machines', id, 'destroy'),
    queryFn: async () =>
      (await readBody(
        api.DELETE('/api/v1/machines/{id}', {
          params: { path: { id }, query: { project, dry_run: 'true' } },
          body: {},
        }),
      )) as Plan,
    ...RATE_LIMITED,
    gcTime: 0,
  });

export function useDestroyMachine(project: string, { id, name }: Machine) {
  const client = useQueryClient();
  return useMutation({
    mutationFn: async () =>
      (await readBody(
        api.DELETE('/api/v1/machines/{id}', {
          params: { path: { id }, query: { project } },
          body: { confirm: name },
        }),
      )) as Operation,
    onSuccess: (operation) => trackOperation(client, project, operation),
  });
}
